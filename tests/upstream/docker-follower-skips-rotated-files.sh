#!/bin/sh
# A container prints 60,000 numbered lines into a log of two 1 MB files. `docker logs --follow` is
# blocked until the last line is written, so the engine rotates away files that it has not sent.
#
# Expected: the client gets an error, as a lagging etcd or Kubernetes watch does.
# Observed with Docker 20.10.24 and 28.5.2: the stream continues with the remaining files and ends
# without an error. Nothing marks the gap.
. "$(dirname "$0")/engine.sh"

followed() { # NAME
  image "$1"
  on "$1" run --detach --name talker --log-opt max-size=1m --log-opt max-file=2 finding:1 /bin/sh -c '
    say() { /bin/busybox awk "BEGIN { for (n = 1; n <= 60000; n++) printf \"%099d\\n\", n }"; }
    trap say USR1; trap exit TERM; echo ready; while :; do sleep 1; done' > /dev/null
  (on "$1" logs --follow talker 2> "$work/error"; echo $? > "$work/code") | (
    read -r _
    on "$1" kill --signal USR1 talker > /dev/null
    until on "$1" logs --tail 1 talker | grep -q '060000$'; do sleep 0.1; done
    (sleep 5; on "$1" stop talker > /dev/null) &
    cat > "$work/lines"
    wait
  )
  got=$([ "$(sort -u "$work/lines" | wc -l)" = 60000 ] && echo all || echo some)
  echo "$got lines, the last is $(tail -n 1 "$work/lines" | sed 's/^0*//'), exit code $(cat "$work/code"), errors '$(cat "$work/error")'"
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(followed old)" "some lines, the last is 60000, exit code 0, errors ''"
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(followed new)" "some lines, the last is 60000, exit code 0, errors ''"
