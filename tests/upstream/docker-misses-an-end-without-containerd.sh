#!/bin/sh
# A container ends with code 3 while containerd is away for 25 s. What does Docker say when
# containerd is back?
#
# Guess before: the container's shim has kept the end, so Docker says `exited` with 3 in seconds.
# Seen on 2027-01-01 with Docker of Debian, 20.10.24 and 28.5.2: it is `running` 40 s later, with
# the id of a process that is gone. `docker stop` ends that, with the events of any stop. 20.10 then
# has the true code; 28.5 says 0, as if it had ended well.
. "$(dirname "$0")/engine.sh"

ends() { # NAME
  image "$1"
  home=$work/$1
  first=$(pgrep -P "${pids##* }")
  on "$1" run --detach --name ends finding:1 /bin/sh -c 'sleep 3; exit 3' > /dev/null
  sleep 1
  kill -9 "$(pgrep -P "$first" -x containerd)"
  sleep 25
  nsenter --target "$first" --mount --net --pid containerd --root "$home/containerd" --state "$home/run/containerd" \
    --address "$home/run/containerd.sock" > /dev/null 2>&1 &
  sleep 40
  state() { on "$1" inspect --format '{{.State.Status}}/{{.State.ExitCode}}' ends; }
  before=$(state "$1")
  since=$(date +%s.%N)
  on "$1" stop ends > /dev/null 2>&1
  echo "$before $(state "$1")" \
    $(on "$1" events --since "$since" --until "$(date +%s.%N)" --filter container=ends --filter type=container --format '{{.Action}}' | sort -u)
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(ends old)" "running/0 exited/3 die kill stop"
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(ends new)" "running/0 exited/0 die kill stop"
