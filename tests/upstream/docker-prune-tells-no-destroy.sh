#!/bin/sh
# `docker volume prune` removes a volume while a client watches events.
#
# Expected: a `destroy` event for each volume, as with `docker volume rm`, then `prune`.
# Observed with Docker 20.10.24: only `prune`, which names no volume. Docker 28.5.2 behaves as
# expected.
. "$(dirname "$0")/engine.sh"

events() { # NAME FLAGS...
  of=$1
  shift
  on "$of" volume create removed > /dev/null
  on "$of" volume create pruned > /dev/null
  since=$(date +%s.%N)
  on "$of" volume rm removed > /dev/null
  on "$of" volume prune --force "$@" > /dev/null
  echo "left $(on "$of" volume ls --quiet | wc -l):" \
    $(on "$of" events --since "$since" --until "$(date +%s.%N)" --filter type=volume --format '{{.Action}}={{.Actor.ID}}')
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(events old)" "left 0: destroy=removed prune="
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(events new --filter all=true)" "left 0: destroy=removed destroy=pruned prune="
