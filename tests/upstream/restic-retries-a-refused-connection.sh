#!/bin/sh
# `restic snapshots` of a REST repository on a port where nothing listens. When does it end?
#
# Guess before: at once, with "connection refused".
# Seen on 2027-01-02: so it does with restic 0.14.0. After 30 s 0.18.0 is still trying, and the
# cause is only in its lines about each retry.
. "$(dirname "$0")/restic.sh"

refused() { # PROGRAM
  timeout -s KILL 30 "$1" --no-cache -r rest:http://127.0.0.1:1/ snapshots 2> said && code=0 || code=$?
  echo "$([ $code = 137 ] && echo "still tries" || echo "code $code"), $(grep -o -m1 'connection refused' said)"
}

expect "restic 0.14" "$(refused "$old")" "code 1, connection refused"
expect "restic 0.18" "$(refused "$new")" "still tries, connection refused"
