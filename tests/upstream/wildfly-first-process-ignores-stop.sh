#!/bin/sh
# Does WildFly stop when a container engine asks it to?
#
# Guess before: yes, `standalone.sh` is its start script, and hands the signal on or ends by it.
# Seen on 2026-12-23 with WildFly 26.1.3.Final and OpenJDK 17: as the first process of a container the script takes no notice of
# SIGTERM, so that each stop lasts for the whole grace period and ends in a kill. With LAUNCH_JBOSS_IN_BACKGROUND=true it hands the
# signal on and ends within seconds.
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
