#!/bin/sh
# `restic snapshots` uses a REST repository on a closed port.
#
# Expected: an immediate "connection refused" error.
# Observed with restic 0.18.0: it is still retrying after 30 s, and only the retry messages name the
# cause. restic 0.14.0 behaves as expected.
. "$(dirname "$0")/restic.sh"

refused() { # PROGRAM
  timeout -s KILL 30 "$1" --no-cache -r rest:http://127.0.0.1:1/ snapshots 2> said && code=0 || code=$?
  echo "$([ $code = 137 ] && echo "still tries" || echo "code $code"), $(grep -o -m1 'connection refused' said)"
}

expect "restic 0.14" "$(refused "$old")" "code 1, connection refused"
expect "restic 0.18" "$(refused "$new")" "still tries, connection refused"
