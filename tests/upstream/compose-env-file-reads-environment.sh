#!/bin/sh
# What does ${NAME} mean in a service's env_file, when the line above sets NAME and so does `environment:`?
#
# Guess before: the line above, or a variable of the project; `environment:` is laid on top afterwards and is not seen.
# Seen on 2026-12-26 with Docker Compose 5.5.1: `environment:` is seen and beats the line above, and the project's .env
# beats both, although the container gets the value of `environment:`. A URL that is put together in an env_file can so
# name another host than the variable beside it.
#
# Needs micromamba; installs into a temporary folder.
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
