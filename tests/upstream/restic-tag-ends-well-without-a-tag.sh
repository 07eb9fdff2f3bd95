#!/bin/sh
# `restic tag` acquires its lock but cannot write the tagged snapshot.
#
# Expected: exit code 1.
# Observed with restic 0.14.0 and 0.18.0: exit code 0, and the snapshot has no tag.
. "$(dirname "$0")/restic.sh"

"$old" --no-cache -r repository init > /dev/null
echo row | "$old" --no-cache -r repository --quiet backup --stdin
chmod a-w repository/snapshots

tagged() { # PROGRAM
  setpriv --bounding-set -dac_override "$1" --no-cache -r repository tag --add good latest \
    > /dev/null 2>&1 && code=0 || code=$?
  echo "code $code, $("$1" --no-cache -r repository snapshots --json | grep -c '"good"') with the tag"
}

expect "restic 0.14" "$(tagged "$old")" "code 0, 0 with the tag"
expect "restic 0.18" "$(tagged "$new")" "code 0, 0 with the tag"
