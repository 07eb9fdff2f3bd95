#!/bin/sh
# A directory is renamed during a backup, before restic has come to it. How does the backup end?
#
# Guess before: with code 3, "incomplete snapshot", as the directory is in it under neither name.
# Seen on 2027-01-02: so it does with restic 0.14.0. With 0.18.0 the directory is missing as well,
# the code is 0, and nothing is said.
. "$(dirname "$0")/restic.sh"

renamed() { # PROGRAM
  rm -rf data repository
  mkdir -p data/z
  echo kept > data/z/file
  for number in $(seq 12); do head -c 20M /dev/urandom > "data/a$number"; done
  "$1" --no-cache -r repository init > /dev/null
  "$1" --no-cache -r repository --quiet --limit-upload 20000 backup data 2> said &
  until [ -n "$(find repository/data -type f)" ]; do sleep 0.1; done
  mv data/z data/y
  wait $! && code=0 || code=$?
  echo "code $code, $([ -s said ] && echo complains || echo silent), $("$1" --no-cache -r repository ls latest | grep -c /file) of 1"
}

expect "restic 0.14" "$(renamed "$old")" "code 3, complains, 0 of 1"
expect "restic 0.18" "$(renamed "$new")" "code 0, silent, 0 of 1"
