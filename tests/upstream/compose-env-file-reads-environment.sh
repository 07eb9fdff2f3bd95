#!/bin/sh
# A service's env_file uses ${NAME}. Both an earlier line of the file and `environment:` set NAME.
#
# Expected: the earlier line or a project variable is used; `environment:` is applied afterwards.
# Observed with Docker Compose 5.5.1: `environment:` overrides the earlier line, and the project's
# .env overrides both, although the container gets the value from `environment:`. A URL built in an
# env_file can therefore name a different host than the variable next to it.
#
# Requires micromamba; installs into a temporary directory.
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
    env_file: web.env
    environment: { DB_HOST: of-service, DB_NAME: of-service }
END
printf 'DB_HOST=of-file\nDB_NAME=of-file\nURL=${DB_HOST}/${DB_NAME}\n' > web.env
echo 'DB_HOST=of-project' > .env

seen=$(tools/bin/docker-compose config | grep -E '^ +(DB_HOST|URL):' | tr -d ' ' | tr '\n' ' ')
expected='DB_HOST:of-service URL:of-project/of-service '
if [ "$seen" = "$expected" ]; then echo "$seen"; else echo "CHANGED: $seen, not $expected"; exit 1; fi
