#!/bin/sh
# PostgreSQL 15 or newer as a primary or its secondary; see compose.yaml.
#
# A commit is acknowledged when it is on the secondary's disk, however long that takes. Without
# synchronous_standby_names the primary goes on alone, and a failover can lose commits.
set -eu
if [ "$(id -u)" = 0 ]; then
    chown postgres: /data
    exec setpriv --reuid=postgres --regid=postgres --clear-groups sh "$0" "$@"
fi
PGPASSWORD=$(cat /run/secrets/db-password)
export PGPASSWORD PGDATA=/data/postgres PGHOST=/tmp PGUSER=postgres PGCONNECT_TIMEOUT=5

ask() { psql --no-psqlrc --no-align --tuples-only "$@"; }

has_caught_up() {
    written=$(ask --host=primary -c 'SELECT pg_current_wal_flush_lsn()') &&
        until [ "$(ask -c "SELECT pg_last_wal_replay_lsn() >= '$written'")" = t ]; do sleep 0.2; done
}

# The secret may have a new value, with which neither the secondary nor this script would get in.
# Without a server, since nobody knows the former one; and what the secondary needs of the log stays.
# With -j the end of a line in the password does not end the statement.
set_password() {
    postgres --single -j -c wal_keep_size=1GB -c restore_command=false -c log_statement=none \
        -c log_min_error_statement=panic postgres >/dev/null <<SQL
ALTER ROLE postgres PASSWORD '$(printf %s "$PGPASSWORD" | sed "s/'/''/g")'
SQL
}

# Runs the server. For SIGTERM it would wait until all clients have left; for SIGINT it does not.
serve() {
    postgres -k /tmp -h '*' -c wal_keep_size=1GB -c wal_sender_timeout=5s \
        -c wal_receiver_timeout=5s -c wal_retrieve_retry_interval=1s "$@" &
    server=$!
    trap 'kill -INT $server; wait $server; exit' TERM INT
    wait $server
}

# Replaces all of the database with the dump of the standard input, in one transaction. It is emptied
# first: pg_restore cannot drop a partition's key, or a table to which a newer one refers.
# Arguments are for pg_restore.
restore() {
    start=$(dd bs=1 count=5 status=none) failed=$(mktemp -u)
    whole() { printf %s "$start" && cat; }
    if [ "$start" != PGDMP ]; then
        # SQL, as earlier versions of this script wrote.
        whole | ask --quiet --single-transaction --set ON_ERROR_STOP=1 app >/dev/null
        return
    fi
    {
        cat <<'SQL'
BEGIN;
SET client_min_messages = error;
SELECT format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace
    WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' \gexec
SELECT format('DROP EXTENSION IF EXISTS %I CASCADE', extname) FROM pg_extension WHERE extname <> 'plpgsql'
UNION ALL SELECT format('DROP FOREIGN DATA WRAPPER IF EXISTS %I CASCADE', fdwname) FROM pg_foreign_data_wrapper
UNION ALL SELECT format('DROP PUBLICATION %I', pubname) FROM pg_publication \gexec
SELECT count(lo_unlink(oid)) FROM pg_largeobject_metadata;
-- The dump has the rights of each object, to which default privileges would add.
SELECT DISTINCT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s REVOKE ALL ON %s FROM %s',
        defaclrole::regrole,
        CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES'
            WHEN 'f' THEN 'FUNCTIONS' WHEN 'T' THEN 'TYPES' ELSE 'SCHEMAS' END,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM pg_default_acl, aclexplode(defaclacl)
    WHERE grantee <> defaclrole AND (grantee <> 0 OR defaclobjtype NOT IN ('f', 'T')) \gexec
CREATE SCHEMA public AUTHORIZATION pg_database_owner;
GRANT USAGE ON SCHEMA public TO PUBLIC;
COMMENT ON SCHEMA public IS 'standard public schema';
SQL
        # It writes the COMMIT, and only after a whole dump.
        whole | pg_restore --single-transaction --file=- "$@" || touch "$failed"
    } | ask --quiet --set ON_ERROR_STOP=1 app >/dev/null
    [ ! -e "$failed" ]
}

# The first process of a container does not get a signal that it has no trap for: the server would
# start all the same, and be killed. With this trap the script ends after the command that runs.
case $1 in primary | secondary) trap exit TERM INT ;; esac

case $1 in
primary)
    if [ ! -d $PGDATA ]; then
        rm -rf $PGDATA.new
        initdb --pgdata=$PGDATA.new --encoding=UTF8 --auth=scram-sha-256 \
            --pwfile=/run/secrets/db-password >/dev/null
        echo 'CREATE DATABASE app' | postgres --single -D $PGDATA.new postgres >/dev/null
        printf 'host %s all all scram-sha-256\n' all replication >>$PGDATA.new/pg_hba.conf
        mv $PGDATA.new $PGDATA
    fi
    # Files that were the secondary's: it replays what they have, and begins a new timeline.
    [ ! -e $PGDATA/standby.signal ] || mv $PGDATA/standby.signal $PGDATA/recovery.signal
    rm -f $PGDATA/postmaster.pid
    set_password
    touch /tmp/caught-up
    serve -c synchronous_standby_names=secondary
    ;;
secondary)
    if [ ! -d $PGDATA ]; then
        rm -rf $PGDATA.new
        pg_basebackup --host=primary --pgdata=$PGDATA.new --checkpoint=fast
        touch $PGDATA.new/standby.signal
        mv $PGDATA.new $PGDATA
    fi
    rm -f /tmp/caught-up $PGDATA/postmaster.pid
    (until has_caught_up 2>/dev/null; do sleep 1; done; touch /tmp/caught-up) &
    serve -c primary_conninfo='host=primary application_name=secondary'
    ;;
ready)
    [ -e /tmp/caught-up ] && pg_isready --quiet || exit 1
    # A secondary follows its primary, unless that is gone.
    [ ! -e $PGDATA/standby.signal ] || ! pg_isready --quiet --timeout=2 --host=primary ||
        [ "$(ask -c 'SELECT status FROM pg_stat_wal_receiver')" = streaming ]
    ;;
complete) [ -e /tmp/caught-up ] || { echo "it has not caught up with its primary" >&2; exit 1; } ;;
dump) exec pg_dump --format=custom --compress=0 app ;;
restore) restore ;;
verify)
    # It has no network, so no secondary would ever acknowledge a commit.
    export PGOPTIONS='-c synchronous_commit=local'
    until sh "$0" ready; do sleep 1; done
    # Roles are not in a dump.
    restore --no-owner --no-privileges
    ask -c "SELECT count(*) || ' tables' FROM pg_stat_user_tables" app
    ;;
esac
