#!/bin/sh
# A `docker exec` process writes faster than its client reads.
#
# Expected: the client gets every byte or an error, as with a pipe.
# Observed with Docker 20.10.24 and 28.5.2: if the process exits while the client pauses for a few
# seconds, up to several hundred kB at the end are lost and the exit code is 0. Without a pause all
# output arrives.
. "$(dirname "$0")/engine.sh"

# Sizes are tried side by side, since it depends on the buffers on the way which of them end in the pause.
cut_short() { # NAME PAUSE
  for blocks in $(seq 40 2 60); do
    (
      got=$({ on "$1" exec writer /bin/busybox dd if=/dev/zero bs=32k count="$blocks" 2> /dev/null || echo failed >&3; } |
        { sleep "$2"; wc -c; })
      [ "$got" = $((blocks * 32768)) ] || echo short
    ) 3>&1 &
  done | sort -u | tr '\n' ' '
}

for version in "old bookworm 20.10.24+dfsg1-1+deb12u1+b6" "new forky 28.5.2+dfsg4-5"; do
  set -- $version
  engine "$1" "$2" "$3" classic
  image "$1"
  on "$1" run --detach --name writer finding:1 /bin/sleep 600 > /dev/null
  expect "Docker $3, a reader that keeps up" "$(cut_short "$1" 0)" ""
  expect "Docker $3, a reader that pauses for 8 s" "$(cut_short "$1" 8)" "short "
done
