# A service as it is usual for apache/kafka: KRaft, a listener for containers and one for the host, a health check and a set-up step.
services:
  kafka:
    image: ${IMAGE}
    ports: ["9092:19092", "9644:9644", "8081:8081"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      KAFKA_NODE_ID: 5
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 5@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: INSIDE://:9092,CONTROLLER://:9093,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:9092,HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_HEAP_OPTS: -Xmx512m
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    healthcheck:
      test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "localhost:9092"]
      interval: 1s
  setup:
    image: ${IMAGE}
    depends_on:
      kafka: { condition: service_healthy }
    entrypoint: ["bash", "-ec"]
    command:
      - |
        /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --create --topic orders --partitions 3 --replication-factor 3
        get() { printf 'GET %s HTTP/1.1\r\nHost: kafka:%s\r\nConnection: close\r\n\r\n' "$$2" "$$1" | nc kafka "$$1"; }
        get 9644 /api/v1/session | grep '"node":5'
        get 8081 /subjects | grep '200 OK'
volumes:
  data:
