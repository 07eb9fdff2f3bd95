#!/bin/sh
# `docker load` unpacks a valid archive with a 64 MiB layer onto a 32 MiB disk.
#
# Expected: exit code 1.
# Observed with Docker 28.5.2: the classic image store exits with 1. The containerd image store
# prints "Loaded image", then "Error unpacking image", exits with 0 and lists the image.
[ "${1-}" = apart ] || exec unshare --mount sh "$0" apart
. "$(dirname "$0")/engine.sh"

small() { # STORE DIRECTORY: an engine of that name, which alone sees the small disk
  mkdir -p "$work/$1/$2"
  mount -t tmpfs -o size=32m tmpfs "$work/$1/$2"
  engine "$1" forky 28.5.2+dfsg4-5 "$1"
  umount "$work/$1/$2"
}
load() { on "$1" load --input "$work/finding.tar" > "$work/said" 2>&1 && echo 0 || echo $?; }
said() { grep -c "$1" "$work/said" || :; }

fetch forky 28.5.2+dfsg4-5
small classic docker
small containerd containerd
mkdir "$work/archive"
(
  cd "$work/archive"
  head -c 64M /dev/zero > file
  tar -cf layer file
  printf '{"os":"linux","architecture":"%s","rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" "$(sha256sum < layer | cut -c-64)" > config
  gzip -1 layer
  echo '[{"Config":"config","RepoTags":["finding:1"],"Layers":["layer.gz"]}]' > manifest.json
  tar -cf ../finding.tar manifest.json config layer.gz
)
expect "the classic store ends with" "$(load classic)" 1
expect "it names the reason" "$(said 'no space left on device')" 1
expect "containerd's ends with" "$(load containerd)" 0
expect "it calls the image loaded" "$(said '^Loaded image: finding:1')" 1
expect "and not unpacked" "$(said '^Error unpacking image finding:1: .*no space left on device')" 1
expect "it lists" "$(on containerd images --format '{{.Repository}}:{{.Tag}}')" finding:1
