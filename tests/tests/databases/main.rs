//! The scripts of deploy/databases with the oldest and the newest version of each database. The
//! tests take Orch's steps themselves, so they need neither a cluster nor an engine.

mod pair;
mod version;

use std::fs;
use std::time::Duration;

use pair::{PATIENCE, Pair, Server, copy_directory, volume};
use tests::hosts::switch::Direction;
use tests::process::Process;
use tests::wait;
use version::Database;

/// Makes a test of each scenario for one version.
macro_rules! scenarios {
    ($module:ident, $version:ident $(, $extra:ident)*) => {
        scenarios!(@ $module, $version,
            failover_keeps_acknowledged_and_visible_rows,
            secondary_copies_again_when_the_log_is_gone,
            secondary_keeps_its_data_beside_an_empty_or_older_primary,
            new_secondary_releases_waiting_commits
            $(, $extra)*);
    };
    (@ $module:ident, $version:ident, $($scenario:ident),*) => {
        mod $module {
            $(#[test]
            fn $scenario() {
                if let Some(pair) = crate::Pair::new(crate::version::$version) {
                    crate::$scenario(&pair);
                }
            })*
        }
    };
}

scenarios!(
    mariadb_10_11,
    MARIADB_10_11,
    commits_return_after_lost_acknowledgements,
    copy_ends_waiting_ddl,
    copy_ends_waiting_change_of_accounts
);
scenarios!(
    mariadb_11_8,
    MARIADB_11_8,
    commits_return_after_lost_acknowledgements,
    copy_ends_waiting_ddl,
    copy_ends_waiting_change_of_accounts
);
scenarios!(postgres_15, POSTGRES_15);
scenarios!(postgres_18, POSTGRES_18);

fn failover_keeps_acknowledged_and_visible_rows(pair: &Pair) {
    let (primary, secondary) = pair.start_both();
    primary.sql("INSERT INTO stored VALUES (1)");
    secondary.host.cut().expect("the link is cut");

    // Neither a statement timeout nor a client that disconnects ends the wait.
    let limited = match pair.database {
        Database::MariaDb => "SET max_statement_time = 2; INSERT INTO stored VALUES (2)",
        Database::Postgres => "SET statement_timeout = 2000; INSERT INTO stored VALUES (2)",
    };
    let limited = primary.spawn_sql("limited", limited);
    primary.waiting_commits(1);
    let impatient = insert(&primary, 3);
    let sessions = primary.waiting_commits(2);
    impatient.kill().expect("the client disconnects");
    wait::steadily("the commit waits", Duration::from_secs(4), || limited.exited().is_none()).unwrap();
    assert_eq!(primary.rows(), [1], "readers see only rows that the secondary has");

    // The manual's exception. If a database stops reporting success here, remove it there.
    primary.sql(&match pair.database {
        Database::MariaDb => format!("KILL QUERY {}", sessions[0]),
        Database::Postgres => format!("SELECT pg_cancel_backend({})", sessions[0]),
    });
    assert_succeeds(&limited);
    assert_eq!(limited.log_text().contains("WARNING"), pair.database == Database::Postgres);

    assert_eq!(pair.fail_over(primary, secondary).rows(), [1]);
}

fn secondary_copies_again_when_the_log_is_gone(pair: &Pair) {
    let (primary, secondary) = pair.start_both();
    primary.sql("INSERT INTO stored VALUES (1)");
    secondary.host.cut().expect("the link is cut");
    primary.stop();
    let primary = pair.start_primary().ready();
    remove_log(pair, &primary);
    let waiting = insert(&primary, 2);
    primary.waiting_commits(1);

    secondary.host.restore().expect("the link is back");
    secondary.process.wait_for_line("copying the primary again", PATIENCE).unwrap();
    assert_succeeds(&waiting);
    primary.sql("INSERT INTO stored VALUES (3)");
    let secondary = secondary.ready();
    assert_eq!(pair.fail_over(primary, secondary).rows(), [1, 2, 3]);
}

fn secondary_keeps_its_data_beside_an_empty_or_older_primary(pair: &Pair) {
    let (primary, mut secondary) = pair.start_both();
    let (data, backup) = (volume(primary.host), primary.host.disk().join("backup"));
    primary.stop();
    copy_directory(&data, &backup);
    let mut primary = pair.start_primary().ready();
    primary.sql("INSERT INTO stored VALUES (1)");
    secondary.wait_until("the row to be applied", || secondary.rows() == [1]);

    for files in [Some(&backup), None] {
        let log = secondary.process.log().to_owned();
        secondary.stop();
        primary.stop();
        fs::remove_file(log).unwrap();
        fs::remove_dir_all(&data).unwrap();
        files.inspect(|files| copy_directory(files, &data));
        primary = pair.start_primary().ready();
        remove_log(pair, &primary);

        secondary = pair.start_secondary();
        secondary.process.wait_for_line("the secondary keeps its data", PATIENCE).unwrap();
        assert_eq!(secondary.rows(), [1]);
    }
}

fn new_secondary_releases_waiting_commits(pair: &Pair) {
    let (primary, secondary) = pair.start_both();
    let data = volume(secondary.host);
    secondary.stop();
    fs::remove_dir_all(data).unwrap();
    let waiting = queue_three_commits(&primary);
    let secondary = pair.start_secondary().ready();
    waiting.iter().for_each(assert_succeeds);
    assert_eq!(pair.fail_over(primary, secondary).rows(), [1, 2, 3]);
}

/// MariaDB's secondary does not acknowledge what it received before it connected again.
fn commits_return_after_lost_acknowledgements(pair: &Pair) {
    let (primary, secondary) = pair.start_both();
    secondary.host.cut_one_way(Direction::FromHost).expect("acknowledgements are lost");
    let waiting = queue_three_commits(&primary);
    secondary.wait_until("a row to arrive", || secondary.try_sql("SELECT * FROM stored").stdout.len() > 1);
    // Acknowledgements that the kernel still holds go with the connection.
    let sender = primary.sql("SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump'");
    primary.sql(&format!("KILL {sender}"));
    secondary.host.restore().expect("the link is back");
    waiting.iter().for_each(assert_succeeds);
    assert_eq!(pair.fail_over(primary, secondary.ready()).rows(), [1, 2, 3]);
}

/// MariaDB's dump needs locks that a waiting `CREATE` holds.
fn copy_ends_waiting_ddl(pair: &Pair) {
    let primary = pair.start_primary().ready();
    let create = primary.spawn_sql("create", "CREATE TABLE stored (number int PRIMARY KEY) ENGINE = MyISAM");
    primary.waiting_commits(1);
    let secondary = pair.start_secondary().ready();
    create.wait_exit(PATIENCE).unwrap();
    primary.sql("INSERT INTO stored VALUES (1)");
    assert_eq!(pair.fail_over(primary, secondary).rows(), [1]);
}

/// Makes the primary remove its log without a commit, which would wait for the secondary.
fn remove_log(pair: &Pair, primary: &Server<'_>) {
    match pair.database {
        Database::MariaDb => {
            primary.sql("FLUSH LOCAL BINARY LOGS");
            primary.wait_until("the binary logs to be purged", || {
                let logs = primary.sql("SHOW BINARY LOGS");
                let newest = logs.lines().last().and_then(|line| line.split('\t').next()).expect("a log");
                primary.sql(&format!("PURGE BINARY LOGS TO '{newest}'"));
                logs.lines().count() == 1
            });
        }
        Database::Postgres => {
            for _ in 0..8 {
                primary.sql("SELECT pg_switch_wal(); CHECKPOINT");
            }
        }
    }
}

fn queue_three_commits(primary: &Server<'_>) -> [Process; 3] {
    [1, 2, 3].map(|number| {
        let client = insert(primary, number);
        primary.waiting_commits(number);
        client
    })
}

fn insert(primary: &Server<'_>, number: usize) -> Process {
    primary.spawn_sql(&format!("insert-{number}"), &format!("INSERT INTO stored VALUES ({number})"))
}

fn assert_succeeds(client: &Process) {
    assert!(client.wait_exit(PATIENCE).unwrap().success(), "{}", client.log_text());
}

fn copy_ends_waiting_change_of_accounts(pair: &Pair) {
    let primary = pair.start_primary().ready();
    let create = primary.spawn_sql("create", "CREATE USER reader");
    primary.waiting_commits(1);
    let _secondary = pair.start_secondary().ready();
    create.wait_exit(PATIENCE).unwrap();
    primary.sql("DROP USER reader");
}
