# A database with a secondary that takes over when its node is lost: docs/volumes.md.
#
#   DATABASE=mariadb IMAGE=registry.example/mariadb:10.11 orchctl stack deploy -c compose.yaml db
#
# DATABASE is mariadb or postgres. The image needs that server, its client, sh, coreutils and setpriv.
# Applications in this stack's network connect to `primary`, database `app`.
x-both: &both
  image: ${IMAGE:?}
  entrypoint: [sh, /database.sh]
  configs: [{ source: script, target: /database.sh }]
  secrets: [db-password]
  stop_grace_period: ${GRACE:-20s}
x-failover: &failover
  lease: ${LEASE:-30s}
  failover-after: ${AFTER:-30s}
  probe-readiness: exec:sh /database.sh ready,timeout=10s,restart-after=0s

services:
  primary:
    <<: *both
    command: [primary]
    volumes: ["primary:/data"]
    x-orch:
      <<: *failover
      failover: secondary
      failover-peer: secondary
  secondary:
    <<: *both
    command: [secondary]
    volumes: ["secondary:/data"]
    depends_on: { primary: { condition: service_healthy } }
    x-orch:
      <<: *failover
      failover: primary
      failover-peer: primary
      failover-hook: sh /database.sh complete

volumes: { primary: {}, secondary: {} }
configs: { script: { file: "./${DATABASE:?}.sh" } }
secrets: { db-password: { external: true } }
