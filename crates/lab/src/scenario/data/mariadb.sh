#!/bin/sh
# A MariaDB whose root has the password of its secret, as the usual images have it.
set -e
data=/var/lib/mysql
mkdir -p /run/mysqld
if [ ! -d $data/mysql ]; then
    mariadb-install-db --no-defaults --user=root --datadir=$data --skip-test-db \
        --auth-root-authentication-method=normal >/dev/null
fi
cat >/tmp/init.sql <<SQL
alter user root@localhost identified by '$(cat /run/secrets/db-password)';
create database if not exists app;
create table if not exists app.stored (number bigint primary key, bytes blob);
create table if not exists app.other as select 1 as number;
SQL
exec mariadbd --no-defaults --user=root --datadir=$data --socket=/run/mysqld/mysqld.sock \
    --init-file=/tmp/init.sql --skip-name-resolve --innodb-buffer-pool-size=32M
