#!/bin/sh
# Docker Compose splits a `command:` string into arguments.
#
# Expected: shell word splitting. In double quotes a backslash is kept unless it precedes a quote or
# a backslash, and `&&` is an ordinary argument because no shell runs.
# Observed with Docker Compose 5.5.1: in double quotes `\n` and `\t` become a newline and a tab, and
# any other backslash is dropped (`\d+` becomes `d+`). An unquoted `&&` ends the command: the rest
# is dropped without a warning.
#
# Requires micromamba and python3; installs into a temporary directory.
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
