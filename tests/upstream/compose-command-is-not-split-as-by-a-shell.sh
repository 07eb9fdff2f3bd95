#!/bin/sh
# What arguments does a container get of a `command:` that is one text?
#
# Guess before: those of a shell's splitting. Between double quotes a backslash stays unless it is
# before a quote or a backslash, and `&&` is an argument like any other, since no shell runs.
# Seen on 2026-12-29 with Docker Compose 5.5.1: between double quotes `\n` and `\t` become a line
# end and a tab, any other backslash is dropped (`\d+` is `d+`), and a bare `&&` ends the command:
# all that follows is left out, without a warning.
#
# Needs micromamba and python3; installs into a temporary folder.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
micromamba create --quiet --yes --prefix "$work/tools" --channel conda-forge docker-compose=5.5.1 > /dev/null
cd "$work"
cat > compose.yaml <<'END'
name: finding
services:
  web:
    image: web:1
    command: run "a\nb\tc" "\d+" 'a\nb' && serve
END

seen=$(tools/bin/docker-compose config --format json 2>&1 |
  python3 -c 'import json, sys; print(json.dumps(json.load(sys.stdin)["services"]["web"]["command"]))')
expected='["run", "a\nb\tc", "d+", "a\\nb"]'
if [ "$seen" = "$expected" ]; then printf '%s\n' "$seen"; else printf 'CHANGED: %s, not %s\n' "$seen" "$expected"; exit 1; fi
