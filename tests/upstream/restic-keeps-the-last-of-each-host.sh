#!/bin/sh
# `restic forget --keep-last 1` runs on snapshots of one directory made by two hosts.
#
# Expected: only the newest snapshot remains.
# Observed with restic 0.14.0 (Debian 12): the newest snapshot of each host remains, because
# snapshots are grouped by host and path. `--group-by ''` counts them together.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
apt-get -qq download restic=0.14.0-1+b5
dpkg-deb -x restic_*.deb .
export RESTIC_REPOSITORY="$work/repository" RESTIC_PASSWORD=secret
restic() { ./usr/bin/restic --no-cache --quiet "$@"; }

restic init
mkdir data
for host in n1 n1 n2; do
  echo "$host" >> data/file
  restic backup --host "$host" data
done
left() { restic snapshots --json | grep -o '"hostname":"[^"]*"' | tr '\n' ' '; }
restic forget --keep-last 1
seen=$(left)
echo "$seen"
[ "$seen" = '"hostname":"n1" "hostname":"n2" ' ]
restic forget --keep-last 1 --group-by ''
[ "$(left)" = '"hostname":"n2" ' ]
