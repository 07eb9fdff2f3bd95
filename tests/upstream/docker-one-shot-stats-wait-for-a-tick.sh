#!/bin/sh
# Eight `stats?stream=false&one-shot=true` requests are sent, first sequentially and then
# concurrently.
#
# Expected: a few milliseconds each, like reading a cgroup.
# Observed with Docker 20.10.24: each response waits for the collector's next tick, once per second;
# eight concurrent requests take at most two ticks. Docker 28.5.2 responds immediately.
. "$(dirname "$0")/engine.sh"

speed() { # NAME
  image "$1"
  for number in $(seq 8); do on "$1" run --detach --network none --name "c$number" finding:1 /bin/sleep 600 > /dev/null; done
  ask() { curl -fsS --unix-socket "$work/$1/docker.sock" "http://engine/containers/c$2/stats?stream=false&one-shot=true" > /dev/null; }
  began=$(date +%s)
  for number in $(seq 8); do ask "$1" "$number"; done
  between=$(date +%s)
  (for number in $(seq 8); do ask "$1" "$number" & done; wait)
  word() { if [ "$1" -ge 6 ]; then echo slow; elif [ "$1" -le 3 ]; then echo fast; else echo "$1 s"; fi; }
  echo "in turn $(word $((between - began))), together $(word $(($(date +%s) - between)))"
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(speed old)" "in turn slow, together fast"
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(speed new)" "in turn fast, together fast"
