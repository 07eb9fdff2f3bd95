#!/bin/sh
# A container exits with code 3 while containerd is down for 25 s.
#
# Expected: the shim keeps the exit status, so Docker reports `exited` with code 3 soon after
# containerd returns.
# Observed with Docker 20.10.24 and 28.5.2: 40 s later the container is still `running`, with the
# PID of a process that no longer exists. After `docker stop`, 20.10 reports the real exit code and
# 28.5 reports 0.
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
