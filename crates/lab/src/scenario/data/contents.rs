//! What a dump easily loses or refuses, through the scripts of deploy/databases: a backup that is
//! restored after a migration, and a secondary that copies while a write waits for it.

use std::thread;

use anyhow::Result;
use tests::wait;

use super::super::events::Figure;
use super::pair::LOOK;
use super::{RECOVERY, Stage};

/// Statements for one kind of database.
pub struct Contents {
    create: &'static str,
    /// Its answer has to be the same after a restore, and in a secondary.
    question: &'static str,
    /// Comes between the backup and its restore.
    migration: &'static str,
    /// Each waits for a secondary while that copies: what prepares it, the write, and a question.
    writes: &'static [[&'static str; 3]],
    remove: &'static str,
}

pub const MARIADB: Contents = Contents {
    // Written as a statement, the row is larger than the server's usual limit.
    create: "create table large (id int primary key, bytes longblob); \
        insert into large values (1, repeat(char(0), 9000000)); \
        create table versioned (id int primary key, value int) with system versioning; \
        insert into versioned values (1, 1); update versioned set value = 2",
    question: "select length(bytes) from large; select count(*) from versioned for system_time all",
    migration: "drop table large, versioned",
    writes: &[
        ["do 1", "create user reader", "select count(*) from mysql.user"],
        [
            "create table plain (id int) engine = MyISAM",
            "insert into plain values (1)",
            "select * from plain",
        ],
    ],
    remove: "drop table large, versioned, plain; drop user reader",
};

pub const POSTGRES: Contents = Contents {
    create: "create table parts (id int primary key, object oid) partition by range (id); \
        create table part partition of parts default; \
        insert into parts values (1, lo_from_bytea(0, 'x')); \
        create schema aside; create view aside.sums as select id, object, count(*) from parts group by id; \
        create role reader; grant select on parts to reader; \
        alter default privileges grant insert on tables to reader",
    question: "select id, lo_get(object), has_table_privilege('reader', 'parts', 'select'), \
        has_table_privilege('reader', 'parts', 'insert') from parts",
    migration: "create table later (id int references parts); insert into parts values (2, null)",
    // Its secondary copies files.
    writes: &[],
    remove: "drop schema aside cascade; drop table parts; drop owned by reader; drop role reader",
};

impl Stage {
    /// Restores and copies the database's [`Contents`].
    pub fn keep_contents(&self) -> Result<Vec<Figure>> {
        let (stack, contents) = (self.pair()?.0, &self.database.contents);
        self.once(contents.create)?;
        let expected = self.insist(contents.question)?;
        self.back_up_pair()?;
        self.once(contents.migration)?;
        self.restore_pair()?;
        let mut figures = vec![compare("the restore", &self.insist(contents.question)?, &expected)];

        for [prepare, write, question] in contents.writes {
            self.once(prepare)?;
            self.copy_anew(&stack, write)?;
            let question = format!("{}; {question}", contents.question);
            let (own, copy) = (self.insist(&question)?, self.ask_secondary(&stack, &question)?);
            figures.push(compare(&format!("the secondary after {write:?}"), &copy, &own));
        }
        self.once(contents.remove)?;
        Ok(figures)
    }

    /// Makes the secondary anew while a write waits for it. The write may be refused.
    fn copy_anew(&self, stack: &str, write: &str) -> Result<()> {
        let (ctl, secondary) = (self.cluster.ctl(), format!("{stack}_secondary"));
        ctl.ok(&["scale", &format!("{secondary}=0")])?;
        let remove = || ctl.ok(&["volume", "rm", &secondary, "--confirm", &secondary]).ok();
        wait::until_every(LOOK, "the volume to be free", RECOVERY, remove)?;
        let (mut client, switch) = (self.patient_client()?, self.cluster.lab().switch());
        thread::scope(|scope| {
            scope.spawn(|| switch.within(|| client.ask(write)));
            let waiting = "select id from information_schema.processlist where state like '%semi-sync ACK%'";
            let waits = || self.insist(waiting).ok().filter(|ids| !ids.trim().is_empty());
            wait::until_every(LOOK, "the write to wait", RECOVERY, waits)?;
            ctl.ok(&["scale", &format!("{secondary}=1"), "--timeout", "2m"]).map(drop)
        })
    }

    fn ask_secondary(&self, stack: &str, statement: &str) -> Result<String> {
        let line =
            format!("export MYSQL_PWD=\"$(cat /run/secrets/db-password)\"; {}", self.database.ask_remote);
        let secondary = format!("{stack}_secondary");
        self.cluster.ctl().ok(&["exec", &secondary, "--", "sh", "-c", &line, statement, "127.0.0.1"])
    }

    /// For a statement that must not run twice.
    fn once(&self, statement: &str) -> Result<String> {
        let mut client = self.patient_client()?;
        self.cluster.lab().switch().within(|| client.ask(statement))?
    }
}

fn compare(what: &str, found: &str, expected: &str) -> Figure {
    let (found, expected) = (found.trim(), expected.trim());
    let told = if found == expected { "is whole".into() } else { format!("has {found:?}, not {expected:?}") };
    Figure::judged(format!("{what} {told}"), found == expected)
}
