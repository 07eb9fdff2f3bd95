#!/bin/sh
# `docker logs --follow` is still reading 20,000 older lines when the container prints 1,000 more
# and exits.
#
# Expected: the stream ends after the last line.
# Observed with Docker 20.10.24: the stream ends without an error after the lines that existed when
# it was opened. Docker 28.5.2 sends all lines. Without `--follow`, both return all lines.
. "$(dirname "$0")/engine.sh"

followed() { # NAME
  image "$1"
  on "$1" run --detach --name talker finding:1 /bin/sh -c '
    say() { /bin/busybox awk "BEGIN { for (n = 0; n < $1; n++) printf \"%099d\\n\", n }"; }
    trap "say 1000; exit" TERM; say 20000; while :; do sleep 1; done' > /dev/null
  until [ "$(on "$1" logs talker | wc -l)" = 20000 ]; do sleep 0.1; done
  got=$( (on "$1" logs --follow talker; echo $? > "$work/code") | (read -r _; on "$1" stop talker > /dev/null; echo; cat) | wc -l)
  echo "followed $got, exit code $(cat "$work/code"), stored $(on "$1" logs talker | wc -l)"
}

engine old bookworm 20.10.24+dfsg1-1+deb12u1+b6 classic
expect "Docker 20.10" "$(followed old)" "followed 20000, exit code 0, stored 21000"
engine new forky 28.5.2+dfsg4-5 classic
expect "Docker 28.5" "$(followed new)" "followed 21000, exit code 0, stored 21000"
