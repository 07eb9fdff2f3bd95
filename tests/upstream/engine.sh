# Helper, sourced by the Docker scripts: runs engines from Debian's packages in separate namespaces.
#
# `engine NAME SUITE VERSION STORE` starts an engine and waits for it; `on NAME ARGS...` runs the
# docker client against it. Requires root, apt and the docker client. Installs nothing and cleans up
# on exit.

set -eu
[ "$(id -u)" = 0 ] || { echo "needs root"; exit 2; }
work=$(mktemp -d /var/tmp/finding.XXXXXX)
pids=
# Each engine is the first process of its own namespace: with it everything in there ends.
trap 'for pid in $pids; do kill -9 "$pid" 2>/dev/null || :; done; wait 2>/dev/null || :; rm -rf "$work"' EXIT

fetch() { # SUITE VERSION: the packages of an engine and all that they need, unpacked
  root=$work/$1
  [ -e "$root/usr/sbin/dockerd" ] && return
  mkdir -p "$root/apt/lists/partial" "$root/apt/archives/partial" "$root/apt/etc/preferences.d"
  : > "$root/apt/status"
  keys=/usr/share/keyrings/debian-archive-keyring.gpg
  echo "deb [signed-by=$keys] http://deb.debian.org/debian $1 main" > "$root/apt/sources.list"
  apt() {
    apt-get -qq -o Dir::State="$root/apt" -o Dir::State::status="$root/apt/status" -o Dir::Cache="$root/apt" \
      -o Dir::Etc="$root/apt/etc" -o Dir::Etc::sourcelist="$root/apt/sources.list" -o Dir::Etc::sourceparts=- \
      -o APT::Sandbox::User=root "$@"
  }
  apt update
  apt --yes --no-install-recommends --download-only install "docker.io=$2" containerd iptables iproute2 mount \
    util-linux coreutils dash procps busybox-static > /dev/null
  for package in "$root"/apt/archives/*.deb; do dpkg-deb -x "$package" "$root"; done
  for place in bin sbin lib lib64; do
    [ -L "$root/$place" ] || [ ! -d "$root/$place" ] || cp -a "$root/$place/." "$root/usr/$place/"
  done
  for name in iptables ip6tables iptables-save iptables-restore; do ln -sf xtables-nft-multi "$root/usr/sbin/$name"; done
}

engine() { # NAME SUITE VERSION STORE
  fetch "$2" "$3"
  home=$work/$1
  mkdir -p "$home/run"
  echo "{\"features\": {\"containerd-snapshotter\": $([ "$4" = containerd ] && echo true || echo false)}}" > "$home/daemon.json"
  cat > "$home/start" <<'START'
mount --bind "$1/usr" /usr
mkdir -p /run/docker /run/containerd
mount -t tmpfs tmpfs /run/docker
mount -t tmpfs tmpfs /run/containerd
ip link set lo up
containerd --root "$2/containerd" --state "$2/run/containerd" --address "$2/run/containerd.sock" &
while [ ! -S "$2/run/containerd.sock" ]; do sleep 0.1; done
# One that is stopped or killed starts again.
while dockerd --config-file "$2/daemon.json" --pidfile "$2/run/dockerd.pid" --data-root "$2/docker" --exec-root "$2/run/docker" \
  --host "unix://$2/docker.sock" --containerd "$2/run/containerd.sock" --exec-opt native.cgroupdriver=cgroupfs ||
  [ $? = 137 ]; do :; done
START
  unshare --mount --net --pid --fork --kill-child --mount-proc sh "$home/start" "$work/$2" "$home" > "$home/log" 2>&1 &
  pids="$pids $!"
  for _ in $(seq 600); do
    docker --host "unix://$home/docker.sock" version > /dev/null 2>&1 && return
    sleep 0.1
  done
  tail "$home/log"
  exit 2
}

on() { # NAME WORDS...: docker's client for an engine
  name=$1
  shift
  docker --host "unix://$work/$name/docker.sock" "$@"
}

# An image finding:1 that has busybox alone, in the engine of this name.
image() { # NAME
  mkdir -p "$work/image/bin"
  cp "$root/usr/bin/busybox" "$work/image/bin/busybox"
  for name in sh sleep trap; do ln -sf busybox "$work/image/bin/$name"; done
  tar -C "$work/image" -c . | on "$1" import - finding:1 > /dev/null
}

expect() { # WHAT SEEN EXPECTED
  if [ "$2" = "$3" ]; then echo "$1: $2"; else echo "CHANGED: $1: $2, not $3"; exit 1; fi
}
