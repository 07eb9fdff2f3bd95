#!/bin/sh
# What is the health of a container during and after `docker pause`, when no check has failed?
#
# Guess before: checks are suspended, and the last verdict stays: healthy.
# Seen on 2026-12-29 with Docker of Debian, 20.10.24 and 28.5.2: it is `unhealthy` with no failure
# counted, no `health_status` event says so, and it stays so after `docker unpause` until the next
# check. Whoever restarts what is unhealthy restarts a container that was paused for a moment.
. "$(dirname "$0")/engine.sh"

health() { # NAME
  image "$1"
  on "$1" run --detach --name checked --health-cmd true --health-interval 8s finding:1 /bin/sh -c 'sleep 600' > /dev/null
  state() { on "$1" inspect --format '{{.State.Health.Status}}/{{.State.Health.FailingStreak}}' checked; }
  until [ "$(state "$1")" = healthy/0 ]; do sleep 0.2; done
  sleep 1
  since=$(date +%s.%N)
  on "$1" pause checked > /dev/null
  paused=$(state "$1")
  on "$1" unpause checked > /dev/null
  echo "$paused $(state "$1")" \
    $(on "$1" events --since "$since" --until "$(date +%s.%N)" --filter container=checked --format '{{.Action}}')
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(health old)" "unhealthy/0 unhealthy/0 pause unpause"
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(health new)" "unhealthy/0 unhealthy/0 pause unpause"
