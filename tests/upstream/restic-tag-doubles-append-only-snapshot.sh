#!/bin/sh
# `restic tag` runs against an append-only server.
#
# Expected: an error, and an unchanged snapshot.
# Observed with restic 0.14.0 and rclone 1.60.1 (Debian 12): restic tries to remove the old snapshot
# for about 45 s, then exits with 0. Both snapshots are listed: the old one without the tag, and a
# tagged copy whose `original` names the old one.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'kill "${server:-}" 2>/dev/null; rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
apt-get -qq download restic=0.14.0-1+b5 rclone=1.60.1+dfsg-2+b5
for package in *.deb; do dpkg-deb -x "$package" .; done
mkdir repository
./usr/bin/rclone --config /dev/null serve restic --append-only --addr 127.0.0.1:0 repository 2> server.log &
server=$!
until url=$(grep -o 'http://127.0.0.1:[0-9]*/' server.log); do kill -0 "$server"; sleep 0.1; done
export RESTIC_REPOSITORY="rest:$url" RESTIC_PASSWORD=secret
restic() { ./usr/bin/restic --no-cache --quiet "$@"; }

restic init
echo row | restic backup --stdin
restic tag --add bad latest 2> /dev/null
seen=$(restic snapshots --json)
count() { echo "$seen" | grep -o "$1" | wc -l; }
echo "snapshots: $(count '"short_id"'), with the tag: $(count '"bad"'), with an original: $(count '"original"')"
[ "$(count '"short_id"') $(count '"bad"') $(count '"original"')" = "2 1 1" ]
