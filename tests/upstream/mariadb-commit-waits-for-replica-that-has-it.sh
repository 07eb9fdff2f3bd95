#!/bin/sh
# A commit waits on a semi-synchronous primary without replicas. A replica that already has the
# commit, as after loading a dump, then connects by GTID.
#
# Expected: the commit returns, because a connected replica has it.
# Observed with MariaDB 10.11 (Debian 12): the commit keeps waiting, although the primary counts the
# replica. It returns after any later write, even a statement without effect.
set -eu
[ "$(id -u)" = 0 ] || { echo "needs root"; exit 2; }
[ -n "${INSIDE:-}" ] || {
  version=1:10.11.19-0+deb12u1
  work=$(mktemp -d /var/tmp/finding.XXXXXX)
  trap 'rm -rf "$work"' EXIT
  for part in server server-core client client-core; do set -- "$@" "mariadb-$part=$version"; done
  (cd "$work" && apt-get download -qq "$@" libaio1 liburing2 libnuma1 libpmem1 libndctl6 libdaxctl1 2>/dev/null)
  for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/root"; done
  # The servers end with the namespace.
  INSIDE=$work unshare --net --pid --fork --kill-child sh "$0"
  exit
}
work=$INSIDE usr=$INSIDE/root/usr
export PATH="$usr/bin:$usr/sbin:$PATH" LD_LIBRARY_PATH="$usr/lib/$(uname -m)-linux-gnu"
ip link set lo up

on() { mariadb --no-defaults --user=root --host=127.0.0.1 --port="$1" --skip-column-names -e "$2"; }
status() { on 3301 "SHOW STATUS LIKE 'Rpl_semi_sync_master_$1'" | cut -f 2; }
expect() { # WHAT SEEN EXPECTED
  if [ "$2" = "$3" ]; then echo "$1: $2"; else echo "CHANGED: $1: $2, not $3"; exit 1; fi
}
for port in 3301 3302; do
  mariadb-install-db --no-defaults --basedir="$usr" --datadir="$work/$port" --skip-name-resolve \
    --auth-root-authentication-method=normal >"$work/log" 2>&1
  mariadbd --no-defaults --basedir="$usr" --datadir="$work/$port" --user=root --port=$port \
    --socket="$work/$port.sock" --server-id=$port --log-bin --skip-name-resolve \
    --rpl-semi-sync-slave-enabled --rpl-semi-sync-master-timeout=4000000000 >"$work/log" 2>&1 &
  until on $port 'DO 1' 2>/dev/null; do sleep 0.2; done
done

on 3301 'SET GLOBAL rpl_semi_sync_master_enabled = 1; CREATE DATABASE rows_' &
until [ "$(status wait_sessions)" = 1 ]; do sleep 0.2; done
on 3302 "CREATE DATABASE rows_; SET GLOBAL gtid_slave_pos = '$(on 3301 'SELECT @@gtid_binlog_pos')';
  CHANGE MASTER TO master_host = '127.0.0.1', master_port = 3301, master_user = 'root',
  master_use_gtid = slave_pos; START SLAVE"
until [ "$(status clients)" = 1 ]; do sleep 0.2; done
sleep 10
expect "commits that wait, 10 s after the replica came" "$(status wait_sessions)" 1
on 3301 'DROP VIEW IF EXISTS mysql.no_such_view'
sleep 1
expect "after another statement" "$(status wait_sessions)" 0
