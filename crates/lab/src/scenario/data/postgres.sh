#!/bin/sh
# A PostgreSQL that trusts whoever is in its container, as the usual images do.
set -e
data=/var/lib/postgresql/data
bin=$(echo /usr/lib/postgresql/*/bin)
mkdir -p /var/run/postgresql $data
chown -R 999:999 /var/run/postgresql $data
chmod 700 $data
as="setpriv --reuid=999 --regid=999 --clear-groups"
if [ ! -s $data/PG_VERSION ]; then
    $as "$bin/initdb" --pgdata=$data --username=postgres --auth=trust --encoding=UTF8 --locale=C >/dev/null
    echo "create database app" | $as "$bin/postgres" --single -D $data postgres >/dev/null
    $as "$bin/postgres" --single -D $data app >/dev/null <<SQL
create table stored (number bigint primary key, bytes bytea)
create table other as select 1 as number
SQL
fi
exec $as "$bin/postgres" -D $data -c shared_buffers=32MB
