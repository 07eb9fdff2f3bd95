services:
  web:
    image: registry.example/ispyb:${RELEASE:-8.1}
    command: sh /cluster/start.sh
    ports: ["80:8080"]
    configs:
      - { source: start, target: /cluster/start.sh }
      - { source: page, target: /cluster/counter.jsp }
    environment:
      # DNS_PING needs the export in WildFly 26 on Java 17.
      JAVA_OPTS: -Xmx512m -Djava.net.preferIPv4Stack=true --add-exports=jdk.naming.dns/com.sun.jndi.dns=ALL-UNNAMED
    healthcheck:
      test: curl --fail --silent http://localhost:8080/counter/counter.jsp
      interval: 5s
      timeout: 10s
      start_period: 10m
    stop_grace_period: 1m
    deploy:
      replicas: 3
configs:
  start: { file: ./start.sh }
  page: { file: ./counter.jsp }
