#!/bin/sh
# The repository directory disappears briefly during a backup, as when a share is remounted.
#
# Expected: the backup fails or waits, and a prune that finds damage changes nothing.
# Observed with restic 0.14.0 and 0.18.0: the backup recreates the directories, writes data there
# and exits with 0; the repository lacks that data. `forget --prune` fails after it has removed the
# older, intact snapshot. `prune --dry-run` detects the damage beforehand.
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
