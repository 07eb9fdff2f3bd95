# ISPyB's: a WildFly with its MariaDB.
services:
  mariadb:
    image: registry.example/mariadb:11
    volumes: ["db:/var/lib/mysql"]
    secrets: [db-password]
    stop_grace_period: 60s
    x-orch: { probe-readiness: "tcp:3306" }
  ispyb:
    image: ${IMAGE}
    depends_on: { mariadb: { condition: service_healthy } }
    secrets: [db-password]
    ports: ["${PORT}:8080"]
    environment: { JAVA_OPTS: -Xmx512m }
    stop_grace_period: 60s
    deploy: { update_config: { order: start-first, failure_action: rollback } }
    x-orch:
      probe-startup: http:8080/ispyb/,deadline=1m
      probe-readiness: http:8080/ispyb/ispyb-ws/rest/schema/status,body-not=Exception,interval=2s
  # No way back changes a cron, so its image is the same in all releases.
  nightly:
    image: orch/mimic:1
    secrets: [db-password]
    x-orch: { schedule: "0 3 * * *", tz: Europe/Paris }
volumes: { db: }
secrets: { db-password: { environment: PASSWORD } }
