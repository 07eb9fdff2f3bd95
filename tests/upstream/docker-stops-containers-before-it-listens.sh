#!/bin/sh
# dockerd is killed, without `live-restore`, while a job runs that exits with 0 on its stop signal.
#
# Expected: the next dockerd reports exit code 137 or 255, as after a power loss.
# Observed with Docker 20.10.24 and 28.5.2: the next dockerd stops the job before it opens its
# socket. The job looks complete, with exit code 0 and no error. Only past events show the signal.
. "$(dirname "$0")/engine.sh"

job() { # NAME
  image "$1"
  on "$1" run --detach --name job finding:1 /bin/sh -c 'trap "exit 0" TERM; sleep 600 & wait' > /dev/null
  sleep 1
  old=$(pgrep -P "$(pgrep -P "${pids##* }")" -x dockerd)
  kill -9 "$old"
  while kill -0 "$old" 2> /dev/null; do sleep 0.2; done
  until on "$1" version > /dev/null 2>&1; do sleep 0.2; done
  state=$(on "$1" inspect --format '{{.State.Status}} {{.State.ExitCode}} error={{.State.Error}}' job)
  events=$(on "$1" events --since 0 --until "$(date +%s.%N)" --filter container=job \
    --format '{{.Action}}' | sort | xargs)
  echo "$state; events: $events"
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(job old)" "exited 0 error=; events: die kill stop"
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(job new)" "exited 0 error=; events: die kill stop"
