# A service as it is usual for bitnami/kafka: its own prefix, user and folder, and logins for clients on the host.
services:
  kafka:
    image: ${IMAGE}
    user: "1001"
    ports: ["9092:9094"]
    volumes: ["data:/bitnami"]
    environment:
      ALLOW_PLAINTEXT_LISTENER: "yes"
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:9092
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,EXTERNAL:SASL_PLAINTEXT
      KAFKA_CLIENT_USERS: shop
      KAFKA_CLIENT_PASSWORDS: for-tests
    healthcheck:
      test: ["CMD-SHELL", "kafka-topics.sh --list --bootstrap-server localhost:9092 >/dev/null"]
      interval: 1s
  setup:
    image: ${IMAGE}
    depends_on: [kafka]
    command: /opt/bitnami/kafka/bin/kafka-topics.sh --create --topic orders --partitions 3 --bootstrap-server kafka:9092
volumes:
  data:
