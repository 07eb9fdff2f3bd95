#!/bin/sh
# With `live-restore`, a container with a health check survives a restart of dockerd.
#
# Expected: the health check keeps running.
# Observed with Docker 20.10.24: the check never runs again, and a container whose check would fail
# stays `healthy`. Docker 28.5.2 runs the check and reports `unhealthy`.
. "$(dirname "$0")/engine.sh"

health() { # NAME
  image "$1"
  first=$(pgrep -P "${pids##* }")
  restart() {
    old=$(pgrep -P "$first" -x dockerd)
    kill "$old"
    while kill -0 "$old" 2> /dev/null; do sleep 0.2; done
    until on "$1" version > /dev/null 2>&1; do sleep 0.2; done
  }
  echo '{"live-restore": true}' > "$work/$1/daemon.json"
  restart "$1"
  on "$1" run --detach --name checked --health-cmd 'test ! -e /broken' --health-interval 1s --health-retries 1 \
    finding:1 /bin/sh -c 'sleep 600' > /dev/null
  state() { on "$1" inspect --format '{{.State.Status}}/{{.State.Health.Status}}' checked; }
  until [ "$(state "$1")" = running/healthy ]; do sleep 0.2; done
  restart "$1"
  on "$1" exec checked /bin/sh -c ': > /broken'
  sleep 15
  state "$1"
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(health old)" running/healthy
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(health new)" running/unhealthy
