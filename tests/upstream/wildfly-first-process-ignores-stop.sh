#!/bin/sh
# WildFly's `standalone.sh` runs as PID 1 and receives SIGTERM.
#
# Expected: the script forwards the signal or exits.
# Observed with WildFly 26.1.3.Final and OpenJDK 17: the script ignores SIGTERM, so each stop takes
# the whole grace period and ends with SIGKILL. With LAUNCH_JBOSS_IN_BACKGROUND=true it forwards the
# signal and exits within seconds.
. "$(dirname "$0")/wildfly.sh"

after_stop() { # SECONDS
  kill -TERM "$first"
  for _ in $(seq "$1"); do
    sleep 1
    kill -0 "$first" 2>/dev/null || { echo ended; return; }
  done
  echo runs
}

wildfly LAUNCH_JBOSS_IN_BACKGROUND=
expect "asked to stop, 15 s later" "$(after_stop 15)" runs
stop
wildfly LAUNCH_JBOSS_IN_BACKGROUND=true
expect "the same, launched in the background" "$(after_stop 15)" ended
