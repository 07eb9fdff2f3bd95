#!/bin/sh
# PostgreSQL 15 to 18 as a primary or its secondary; see compose.yaml.
#
# A commit waits until it is on the secondary's disk, however long that takes. If its client cancels
# the wait, PostgreSQL reports success with a warning, and a failover can lose that commit.
# Options for the server come after `primary` or `secondary`. With `-c synchronous_standby_names=`
# the primary goes on alone, and a failover can lose any commit.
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

# Sets the password, since the secret may have a new value, and records this start for
# primary_has_our_data. Single-user mode needs no password and waits for no secondary; from version
# 17 on it cannot promote with hot_standby. With -j a newline in the password ends no statement.
prepare_primary() {
    postgres --single -j -c wal_keep_size=1GB "$@" -c hot_standby=off -c restore_command=false \
        -c log_statement=none -c log_min_error_statement=panic postgres >/dev/null <<SQL
ALTER ROLE postgres PASSWORD '$(printf %s "$PGPASSWORD" | sed "s/'/''/g")';
CREATE TABLE IF NOT EXISTS public.orch_starts (id uuid, lsn pg_lsn);
INSERT INTO public.orch_starts VALUES (gen_random_uuid(), pg_current_wal_lsn())
SQL
}

# Whether the primary has removed the WAL that follows position $1.
is_wal_removed() {
    [ "$(ask --host=primary -c "
        SELECT min(substr(name, 9)) > substr(pg_walfile_name('$1'::pg_lsn + 1), 9)
        FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}\$'")" = t ]
}

# Whether the primary's history contains the secondary's, which ends at position $1. A primary that
# came up empty or on older files lacks a start that the secondary knows, or has an unknown start
# before that position.
primary_has_our_data() {
    known='{}'
    has_starts=$(ask -c "SELECT to_regclass('public.orch_starts') IS NOT NULL") || return
    [ "$has_starts" = f ] ||
        known=$(ask -c "SELECT coalesce(array_agg(id), '{}') FROM public.orch_starts") || return
    [ "$(ask --host=primary -c "
        SELECT array_agg(id) @> '$known' AND bool_and(id = ANY ('$known') OR lsn >= '$1')
        FROM public.orch_starts")" = t ]
}

# Copies the primary to $PGDATA.next, which exists only when the copy is complete.
copy() {
    rm -rf $PGDATA.new
    pg_basebackup --host=primary --pgdata=$PGDATA.new --checkpoint=fast &&
        touch $PGDATA.new/standby.signal && mv $PGDATA.new $PGDATA.next
}

use_complete_copy() {
    rm -rf $PGDATA.new
    if [ -d $PGDATA.next ]; then
        rm -rf $PGDATA
        mv $PGDATA.next $PGDATA
    fi
}

# Returns with a new copy once the secondary cannot catch up any more. The server runs during the
# copy: it has every acknowledged commit, so it can still take over.
copy_when_behind() {
    while sleep 2; do
        # There is no receive position before the server has replayed all of its own WAL.
        position=$(ask -c "SELECT pg_last_wal_replay_lsn() WHERE pg_last_wal_receive_lsn() IS NOT NULL
            AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')" 2>/dev/null) &&
            [ -n "$position" ] && is_wal_removed "$position" 2>/dev/null || continue
        if primary_has_our_data "$position"; then
            echo "the primary has removed WAL that the secondary needs; copying the primary again" >&2
            copy && return
            rm -rf $PGDATA.new
        else
            echo "the primary may lack data that only the secondary has; the secondary keeps its data." \
                "Dump it before you remove its volume" >&2
        fi
        sleep 10
    done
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
    shift
    use_complete_copy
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
    prepare_primary "$@"
    touch /tmp/caught-up
    serve -c synchronous_standby_names=secondary "$@"
    ;;
secondary)
    shift
    rm -f /tmp/caught-up
    [ -d $PGDATA ] || [ -d $PGDATA.next ] || copy
    use_complete_copy
    rm -f $PGDATA/postmaster.pid
    (until has_caught_up 2>/dev/null; do sleep 1; done; touch /tmp/caught-up) &
    catching_up=$!
    (copy_when_behind && pg_ctl stop --silent --no-wait --mode=fast) &
    serve -c primary_conninfo='host=primary application_name=secondary' "$@"
    if [ -d $PGDATA.next ]; then
        kill $catching_up 2>/dev/null || :
        exec sh "$0" secondary "$@"
    fi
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
