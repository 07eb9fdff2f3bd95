# Helper, sourced by the WildFly script: unpacks WildFly into a temporary directory.
#
# `wildfly VARIABLES...` starts WildFly as PID 1 of a namespace and waits until it is up; `$first`
# is that process. Requires root, Maven, unzip and Java 17.

set -eu
[ "$(id -u)" = 0 ] || { echo "needs root"; exit 2; }
version=26.1.3.Final
work=$(mktemp -d /var/tmp/finding.XXXXXX)
outer=
stop() { [ -z "$outer" ] || { kill -9 "$outer" 2>/dev/null || :; wait "$outer" 2>/dev/null || :; }; }
trap 'stop; rm -rf "$work"' EXIT
mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
  "-Dartifact=org.wildfly:wildfly-dist:$version:zip" "-DoutputDirectory=$work"
unzip -q "$work/wildfly-dist-$version.zip" -d "$work"
home=$work/wildfly-$version

wildfly() { # VARIABLES...
  # Nothing of it leaves the namespace, so that no port can be taken.
  env "$@" unshare --mount --net --pid --fork --kill-child --mount-proc sh -c \
    "ip link set lo up && exec $home/bin/standalone.sh" > "$work/log" 2>&1 &
  outer=$!
  for _ in $(seq 600); do
    grep -q 'WFLYSRV002[56]' "$work/log" && break
    sleep 0.2
  done
  first=$(pgrep -P "$outer")
}

expect() { # WHAT SEEN EXPECTED
  if [ "$2" = "$3" ]; then echo "$1: $2"; else echo "CHANGED: $1: $2, not $3"; exit 1; fi
}
