#!/bin/sh
# The directory of a repository is away for a moment during a backup, as a share that is mounted
# anew. How does the backup end, and what does `forget --prune` do afterwards?
#
# Guess before: the backup fails, or waits until the directory is back. A prune that finds damage
# changes nothing.
# Seen on 2027-01-05 with restic 0.14.0 and 0.18.0: the backup makes the directories anew, leaves
# data in them and ends with code 0; the repository lacks that data. `forget --prune` fails, after it
# has removed the older, whole snapshot. `prune --dry-run` fails for the same reason beforehand.
. "$(dirname "$0")/restic.sh"

code() { "$@" > /dev/null 2>&1 && echo 0 || echo $?; }

interrupted() { # PROGRAM
  rm -rf repository beside
  set -- "$1" --no-cache -r "$work/repository"
  "$@" init > /dev/null
  echo row | "$@" --quiet backup --stdin
  backup=$({
    head -c 1000000 /dev/urandom
    mv repository away
    head -c 100000000 /dev/urandom
    sleep 3
    mv repository beside && mv away repository
  } | code "$@" backup --stdin)
  printf 'backup %s, dry run %s, ' "$backup" "$(code "$@" prune --dry-run)"
  printf 'forget %s, ' "$(code "$@" forget --keep-last 1 --prune)"
  echo "$(ls repository/snapshots | wc -l) snapshot"
}

expect "restic 0.14" "$(interrupted "$old")" "backup 0, dry run 1, forget 1, 1 snapshot"
expect "restic 0.18" "$(interrupted "$new")" "backup 0, dry run 1, forget 1, 1 snapshot"
