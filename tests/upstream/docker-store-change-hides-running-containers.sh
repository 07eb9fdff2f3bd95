#!/bin/sh
# dockerd, with `live-restore`, is restarted with the other image store while a container runs.
#
# Expected: the container is still listed, or is stopped.
# Observed with Docker 28.5.2: `docker ps --all` lists nothing, the container keeps writing to its
# volume, and the engine starts a second container with the same name and volume.
. "$(dirname "$0")/engine.sh"

restart() { # CONTAINERD'S STORE: true or false
  echo "{\"live-restore\": true, \"features\": {\"containerd-snapshotter\": $1}}" > "$home/daemon.json"
  before=$(pgrep -f "^dockerd --config-file $home/daemon.json")
  kill "$before"
  while kill -0 "$before" 2> /dev/null || ! on new version > /dev/null 2>&1; do sleep 0.2; done
}
write() { # WORD
  image new
  on new run --detach --name db --volume rows:/data finding:1 \
    /bin/sh -c "while sleep 0.2; do echo $1 >> /data/rows; done" > /dev/null
}

engine new forky 28.5.2+dfsg4-5 classic
restart false
write first
restart true
expect "containers listed" "$(on new ps --all --quiet | wc -l)" 0
write second
rows=$home/docker/volumes/rows/_data/rows
: > "$rows"
sleep 2
expect "who writes" "$(echo $(sort -u "$rows"))" "first second"
