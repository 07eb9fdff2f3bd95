# The file that a Swarm user has: a health check on the front page, and nothing that is particular to Orch.
services:
  web:
    image: registry.example/ispyb:${RELEASE:-8.1}
    ports: ["80:8080"]
    depends_on: [mariadb]
    secrets: [db-password]
    environment:
      JAVA_OPTS: -Xmx512m
    healthcheck:
      test: curl --fail --silent http://localhost:8080/ispyb/ || exit 1
      interval: 5s
      timeout: 5s
      retries: 3
      start_period: 90s
    deploy:
      replicas: 2
  mariadb:
    image: registry.example/mariadb:11
    secrets: [db-password]
    volumes: ["db:/var/lib/mysql"]
volumes:
  db:
secrets:
  db-password:
    file: ./password.txt
