#!/bin/sh
# MariaDB 10.11 to 11.8 as a primary or its secondary; see compose.yaml.
#
# A commit waits until the secondary has received it, however long that takes. If KILL QUERY ends the
# wait, MariaDB reports success for all commits of that group commit, and a failover can lose them.
# Options for the server come after `primary` or `secondary`. With a short
# --rpl-semi-sync-master-timeout the primary goes on alone, and a failover can lose any commit.
set -eu
data=/data/mariadb
MYSQL_PWD=$(cat /run/secrets/db-password)
export MYSQL_PWD
password=$(printf %s "$MYSQL_PWD" | sed "s/['\\\\]/&&/g")

own() { mariadb --no-defaults --user=root --socket=/tmp/mariadb.sock --skip-column-names "$@"; }
primary() { mariadb --no-defaults --user=root --host=primary --skip-column-names "$@"; }
# Written as a statement, a row may be larger than the server's usual limit. One that fails is not
# printed: it is data. Clients that do not know a --loose option go on without it.
load() {
    own -e 'SET GLOBAL max_allowed_packet = 1073741824' </dev/null
    own --max-allowed-packet=1G --loose-skip-print-query-on-error
}
dump() {
    # The history of a table that is versioned by transaction would fail the dump. $1: which server.
    by_transaction=$(mariadb --no-defaults --user=root --skip-column-names "$1" -e "
        SELECT count(*) FROM information_schema.columns
        WHERE generation_expression = 'ROW START' AND data_type = 'bigint'")
    case $by_transaction in
    0) set -- "$@" --loose-dump-history ;;
    *) echo "the history of versioned tables is left out, since one is versioned by transaction" >&2 ;;
    esac
    exec mariadb-dump --no-defaults --user=root --max-allowed-packet=1G --routines --events "$@"
}
has_applied() { [ "$(own -e "SELECT MASTER_GTID_WAIT('$1', 300)")" = 0 ]; }
slave_status() { own --column-names -e 'SHOW SLAVE STATUS\G' | sed -n "s/^ *$1: //p"; }

# With a full disk Slave_running stays ON while the server waits for room, and all commits with it.
is_following() {
    own -e "SHOW STATUS LIKE 'Slave_running'" | grep -q ON &&
        [ $(($(stat -f -c '%a * %S' /data))) -gt 1000000 ]
}

# Runs the server, which begins with the statements of the standard input.
serve() {
    # The first process of a container does not get a signal that it has no trap for.
    trap exit TERM INT
    [ "$MYSQL_PWD" = "$(head -n 1 /run/secrets/db-password | head -c 96)" ] ||
        { echo "for a secondary the password has to be one line of at most 96 bytes" >&2; exit 1; }
    if [ ! -d $data ]; then
        rm -rf $data.new
        mariadb-install-db --no-defaults --user=mysql --datadir=$data.new --skip-test-db \
            --skip-name-resolve --auth-root-authentication-method=normal </dev/null >/dev/null
        mv $data.new $data
    fi
    cat >/tmp/init.sql <<SQL
SET sql_log_bin = 0;
DROP USER IF EXISTS root@'127.0.0.1', root@'::1';
GRANT ALL ON *.* TO root@localhost IDENTIFIED BY '$password' WITH GRANT OPTION;
GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '$password' WITH GRANT OPTION;
$(cat)
SQL
    exec mariadbd --no-defaults --user=mysql --datadir=$data --socket=/tmp/mariadb.sock \
        --init-file=/tmp/init.sql --skip-name-resolve --skip-slave-start --log-basename=db "$@"
}

# The id, or column $2, of the primary's sessions for which the condition $1 holds.
sessions() { primary -e "SELECT ${2:-id} FROM information_schema.processlist WHERE $1"; }
awaits_secondary="state LIKE 'Waiting for semi-sync ACK%'"
# A change of accounts holds the lock of the grant tables, and that wait has no state of its own.
awaits_lock="state LIKE 'Waiting for table%lock' OR (state = 'checking permissions' AND time > 1)"

# Ends with 143, as after a signal, if a table cannot be read in a transaction.
dump_without_locks() {
    others=$(primary -e "SET lock_wait_timeout = 1; SELECT count(*) FROM information_schema.tables
        WHERE engine <> 'InnoDB'
        AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')")
    [ "$others" = 0 ] || exit 143
    dump "$@" --single-transaction
}

# Dumps the primary to /data/dump.part. Meanwhile its writes wait for a secondary, and all but plain
# ones of InnoDB keep locks for which the dump would wait in turn.
copy() {
    set -- --host=primary --all-databases --master-data --gtid --flush-privileges
    dump_without_locks "$@" >/data/dump.part &
    while kill -0 $! 2>/dev/null; do
        [ -z "$(sessions "$awaits_lock")" ] || kill $! || :
        sleep 0.5
    done
    wait $! && return || code=$?
    # For any other failure no client is to lose its session.
    [ "$code" = 143 ] || return "$code"
    echo "the primary is locked for the copy; writes that wait already end with an error" >&2
    # KILL releases commits that the secondary lacks, so it must not take over any more.
    rm -f /tmp/caught-up
    dump "$@" --lock-all-tables >/data/dump.part &
    while kill -0 $! 2>/dev/null; do
        for id in $(sessions "$awaits_secondary"); do primary -e "KILL $id" || :; done
        sleep 0.5
    done
    wait $!
}

# Whether the primary's history contains all that the secondary has received. Each start of a primary
# has a server id of its own, so one that came up empty or on older files lacks the secondary's GTID.
primary_has_our_data() {
    has_applied "$(slave_status Gtid_IO_Pos)" && ours=$(own -e 'SELECT @@gtid_slave_pos') &&
        [ -n "$ours" ] && state=$(primary -e 'SELECT @@gtid_binlog_state') || return
    for gtid in $(echo "$ours" | tr , ' '); do
        last=$(echo "$state" | tr , '\n' | sed -n "s/^${gtid%-*}-//p")
        [ "${last:-0}" -ge "${gtid##*-}" ] || return
    done
}

# Dumps the primary to /data/dump.next and stops the server once the secondary cannot catch up any
# more. The server runs during the dump: it has every acknowledged commit, so it can still take over.
copy_when_behind() {
    while sleep 2; do
        # The primary cannot send its binary log from the secondary's position.
        [ "$(slave_status Last_IO_Errno 2>/dev/null)" = 1236 ] || continue
        if ! primary_has_our_data; then
            echo "the primary may lack data that only the secondary has; the secondary keeps its data." \
                "Dump it before you remove its volume" >&2
        else
            echo "the primary has purged binary logs that the secondary needs; copying the primary again" >&2
            # In a process of its own, since a condition turns `set -e` off.
            if sh "$0" copy; then
                mv /data/dump.part /data/dump.next
                own -e SHUTDOWN
                return
            fi
            rm -f /data/dump.part
        fi
        sleep 10
    done
}

# The previous files stay in $data.old until the dump that replaces them is loaded.
undo_unfinished_load() {
    if [ -d $data.old ] && [ -e /data/dump.sql ]; then
        rm -rf $data
        mv $data.old $data
    fi
    [ ! -e /data/copied ] || rm -f /data/dump.sql
    rm -rf $data.old
}

# The secondary never acknowledges a commit that it had before it connected, and all later commits
# queue behind that one (tests/upstream/mariadb-commit-waits-for-replica-that-has-it.sh). Ending its
# wait reports success, which is true once the secondary has applied the whole binary log.
release_received_commits() {
    waiting=
    while sleep 2; do
        previous=$waiting
        waiting=$(sessions "$awaits_secondary" query_id 2>/dev/null) || continue
        [ -n "$waiting" ] && [ "$waiting" = "$previous" ] && is_following || continue
        written=$(primary -e 'SELECT @@gtid_binlog_pos') && has_applied "$written" || continue
        for query in $waiting; do primary -e "KILL QUERY ID $query" || :; done
    done
}

# Copies the primary unless that is done, follows it, and says when it has caught up.
follow() {
    until own -e 'DO 1' 2>/dev/null; do sleep 0.2; done
    # Not as an argument, which every user of the node can read. Without a locale the client would
    # take it for latin1.
    own --default-character-set=utf8mb4 <<SQL
CHANGE MASTER TO master_host = 'primary', master_user = 'root',
    master_password = '$password', master_use_gtid = slave_pos, master_connect_retry = 1;
SQL
    if [ ! -e /data/copied ]; then
        copy
        # Only from here on are the files overwritten, and worth nothing if that is cut short.
        mv /data/dump.part /data/dump.sql
    fi
    if [ -e /data/dump.sql ]; then
        load </data/dump.sql
        sync --file-system /data
        touch /data/copied
        rm /data/dump.sql
        rm -rf $data.old
    fi
    own -e 'START SLAVE'
    (
        until written=$(primary -e 'SELECT @@gtid_binlog_pos') && has_applied "$written"; do sleep 1; done
        touch /tmp/caught-up
        release_received_commits
    ) &
    trap "kill $!" EXIT
    copy_when_behind
}

case $1 in
primary)
    shift
    touch /tmp/caught-up
    undo_unfinished_load
    rm -f /data/dump.part /data/dump.next
    # With AFTER_SYNC other sessions see a commit only when the secondary has it. The server id, and
    # the first GTID that the DROP writes with it, are for primary_has_our_data.
    serve --server-id=$(($(od -An -N3 -tu4 /dev/urandom) + 3)) --log-bin --binlog-format=row \
        --sync-binlog=1 --expire-logs-days=3 --rpl-semi-sync-master-enabled \
        --rpl-semi-sync-master-timeout=4000000000 --rpl-semi-sync-master-wait-point=AFTER_SYNC "$@" <<SQL
CREATE DATABASE IF NOT EXISTS app;
SET @semi_sync = @@rpl_semi_sync_master_enabled;
SET GLOBAL rpl_semi_sync_master_enabled = OFF;
SET sql_log_bin = 1;
DROP VIEW IF EXISTS mysql.no_such_view;
SET GLOBAL rpl_semi_sync_master_enabled = @semi_sync;
SQL
    ;;
secondary)
    shift
    rm -f /tmp/caught-up
    undo_unfinished_load
    if [ -e /data/dump.next ]; then
        mv /data/dump.next /data/dump.sql
        mv $data $data.old
    fi
    # A copy that fails ends the container, and the next one tries again. It begins with nothing: no
    # server starts with files in which the copy had just dropped a table of accounts.
    [ -e /data/copied ] || [ ! -e /data/dump.sql ] || rm -rf $data
    (sh "$0" follow || { echo "the secondary cannot follow the primary; exiting" >&2; kill $$; }) &
    serve --server-id=2 --read-only --rpl-semi-sync-slave-enabled --slave-net-timeout=5 \
        --rpl-semi-sync-slave-kill-conn-timeout=1 "$@" </dev/null &
    server=$!
    trap 'kill $server; wait $server; exit' TERM INT
    wait $server
    [ ! -e /data/dump.next ] || exec sh "$0" secondary "$@"
    ;;
follow) follow ;;
copy) copy ;;
ready)
    [ -e /tmp/caught-up ] && id=$(own -e 'SELECT @@server_id') || exit 1
    # A secondary follows its primary, unless that is gone. One that refuses the password is there,
    # and ping succeeds then.
    [ "$id" != 2 ] || is_following ||
        ! mariadb-admin --no-defaults --user=root --host=primary --connect-timeout=2 ping >/dev/null
    ;;
complete)
    [ -e /tmp/caught-up ] || { echo "it has not caught up with its primary" >&2; exit 1; }
    status=$(own --column-names -e 'SHOW SLAVE STATUS\G')
    received=$(echo "$status" | sed -n 's/^ *Gtid_IO_Pos: //p')
    has_applied "$received" || { echo "it does not apply what it has received" >&2; exit 1; }
    ;;
dump)
    own -e "SELECT CONCAT('a dump keeps six digits of a FLOAT, and there are ', count(*), ' such columns')
        FROM information_schema.columns WHERE table_schema = 'app' AND data_type = 'float'
        AND numeric_scale IS NULL HAVING count(*) > 0" >&2
    dump --socket=/tmp/mariadb.sock --single-transaction --databases app
    ;;
restore) load ;;
verify)
    until own -e 'DO 1' 2>/dev/null; do sleep 1; done
    # It has no network, so no secondary would ever acknowledge a commit.
    own -e 'SET GLOBAL rpl_semi_sync_master_enabled = OFF'
    load
    own -e "SELECT CONCAT(count(*), ' tables') FROM information_schema.tables WHERE table_schema = 'app'"
    ;;
esac
