# A service as it is usual for confluentinc/cp-kafka: ZooKeeper, only advertised listeners, and a set-up step that waits by itself.
services:
  kafka:
    image: ${IMAGE}
    ports: ["9092:9092", "9644:9644", "8081:8081"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      - KAFKA_BROKER_ID=1
      - KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181
      - KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092
      - KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      - KAFKA_AUTO_CREATE_TOPICS_ENABLE=false
      - KAFKA_JMX_PORT=9101
    healthcheck:
      test: nc -z localhost 9092 || exit 1
      interval: 1s
  setup:
    image: ${IMAGE}
    command: >
      sh -c "cub kafka-ready -b kafka:29092 1 30 &&
      kafka-topics --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 3 &&
      kafka-topics --bootstrap-server kafka:29092 --create --topic seeded &&
      echo first | kafka-console-producer --bootstrap-server kafka:29092 --topic seeded &&
      dlog consume seeded --from beginning -b kafka:29092 | grep first"
volumes:
  data:
