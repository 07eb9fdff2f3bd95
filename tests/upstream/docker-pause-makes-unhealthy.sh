#!/bin/sh
# A healthy container is paused with `docker pause`, then unpaused.
#
# Expected: health checks are suspended and the status stays `healthy`.
# Observed with Docker 20.10.24 and 28.5.2: the status is `unhealthy` with a failing streak of 0
# until the first check after `docker unpause`. No `health_status` event is sent.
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
