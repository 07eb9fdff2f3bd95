#!/bin/sh
# `restic tag` against an append-only server: what becomes of the snapshot?
#
# Guess before: it is refused with an error, and the snapshot stays as it was.
# Seen on 2026-12-30 with restic 0.14.0 and rclone 1.60.1 of Debian 12: restic tries for about 45 s to
# remove the old snapshot and ends with exit code 0. Both are listed then: the old one without the
# tag, and a copy with it whose `original` names the old one. So a tag that marks a snapshot as bad
# leaves one beside it that looks good.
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
