#!/bin/sh
# A container with `--cpus 0.1` runs two busy processes on at least two idle cores.
#
# Expected: `throttled_time` in its stats grows by 0.95 s per second.
# Observed with Docker 28.5.2: it grows by more than 1.5 s per second, because each core counts
# separately. `throttled_periods` never grows faster than `periods`.
. "$(dirname "$0")/engine.sh"

engine new forky 28.5.2+dfsg4-5 classic
image new
on new run --detach --network none --cpus 0.1 --name busy finding:1 /bin/sh -c 'while :; do :; done & while :; do :; done' > /dev/null
look() {
  stats=$(curl -fsS --unix-socket "$work/new/docker.sock" "http://engine/containers/busy/stats?stream=false&one-shot=true")
  for field in throttled_time throttled_periods periods; do echo "$stats" | grep -o "\"$field\":[0-9]*" | head -1 | cut -d: -f2; done
  date +%s%N
}
sleep 1
set -- $(look; sleep 10; look)
percent=$((($5 - $1) * 100 / ($8 - $4)))
echo "throttled for $percent % of the time, in $(($6 - $2)) of $(($7 - $3)) periods"
expect "more than all of the time" $((percent > 110)) 1
expect "more than all periods" $(($6 - $2 > $7 - $3)) 0
