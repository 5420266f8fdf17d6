# Three brokers, Prometheus, and Grafana with dashboards, from a clone or an unpacked release archive:
#
#     docker compose -f deploy/compose.yaml up
#
# Kafka clients connect to localhost:9091, :9092 and :9093; those in other containers of the network dlog_default to
# node-1:9092, node-2:9092 and node-3:9092; clients of gRPC to localhost:9641, :9642 and :9643, or to port 9640 of the nodes.
# The schema registry is at http://localhost:8081, :8082 and :8083, or at port 8081 of the nodes.
# The console is at http://localhost:9644, and on the other nodes at :9645 and :9646.
# Prometheus is at http://localhost:9090, Grafana at http://localhost:3000.
#
# There is no authentication, so the ports are published on loopback only. Set BROKER_HOST to an address of this host to publish
# and advertise them on that address instead.
name: dlog

x-broker: &broker
  image: ${BROKER_IMAGE:-distributedlog}
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    args:
      PROGRAM: ${BROKER_PROGRAM:-clone}
  # A broker that cannot write its metadata exits, and must be restarted.
  restart: unless-stopped
  # A stopping broker completes in-flight requests for up to 30 s, and then closes its logs.
  stop_grace_period: 45s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-settings: &settings
  # Clients get the advertised addresses of the listener that they bootstrap from. Containers use INSIDE, and the host uses
  # HOST, whose port is published.
  DLOG_KAFKA: INSIDE://0.0.0.0:9092,HOST://0.0.0.0:19092
  DLOG_PEER: 0.0.0.0:9093
  DLOG_JOIN: node-1:9093,node-2:9093,node-3:9093
  DLOG_GRPC: 0.0.0.0:9640
  DLOG_REGISTRY: 0.0.0.0:8081
  # Requests to a published port do not come from the container itself. The console is then as open as the Kafka port.
  DLOG_CONSOLE_ACCESS: open

services:
  node-1:
    <<: *broker
    environment:
      <<: *settings
      DLOG_NODE_ID: 1
      DLOG_ADVERTISED_LISTENERS: INSIDE://node-1:9092,HOST://${BROKER_HOST:-127.0.0.1}:9091
    ports:
      - "${BROKER_HOST:-127.0.0.1}:9091:19092"
      - "${BROKER_HOST:-127.0.0.1}:9641:9640"
      - "${BROKER_HOST:-127.0.0.1}:9644:9644"
      - "${BROKER_HOST:-127.0.0.1}:8081:8081"
    volumes: ["node-1:/var/lib/dlog"]

  node-2:
    <<: *broker
    environment:
      <<: *settings
      DLOG_NODE_ID: 2
      DLOG_ADVERTISED_LISTENERS: INSIDE://node-2:9092,HOST://${BROKER_HOST:-127.0.0.1}:9092
    ports:
      - "${BROKER_HOST:-127.0.0.1}:9092:19092"
      - "${BROKER_HOST:-127.0.0.1}:9642:9640"
      - "${BROKER_HOST:-127.0.0.1}:9645:9644"
      - "${BROKER_HOST:-127.0.0.1}:8082:8081"
    volumes: ["node-2:/var/lib/dlog"]

  node-3:
    <<: *broker
    environment:
      <<: *settings
      DLOG_NODE_ID: 3
      DLOG_ADVERTISED_LISTENERS: INSIDE://node-3:9092,HOST://${BROKER_HOST:-127.0.0.1}:9093
    ports:
      - "${BROKER_HOST:-127.0.0.1}:9093:19092"
      - "${BROKER_HOST:-127.0.0.1}:9643:9640"
      - "${BROKER_HOST:-127.0.0.1}:9646:9644"
      - "${BROKER_HOST:-127.0.0.1}:8083:8081"
    volumes: ["node-3:/var/lib/dlog"]

  prometheus:
    image: prom/prometheus:v3.7.3
    restart: unless-stopped
    ports: ["${BROKER_HOST:-127.0.0.1}:9090:9090"]
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    command: ["--config.file=/etc/prometheus/prometheus.yaml", "--storage.tsdb.path=/prometheus"]

  grafana:
    image: grafana/grafana:12.2.0
    restart: unless-stopped
    ports: ["${BROKER_HOST:-127.0.0.1}:3000:3000"]
    environment:
      # Anonymous users can view dashboards. Changes require the admin password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/var/lib/grafana/dashboards/dlog:ro
      - grafana:/var/lib/grafana

volumes:
  node-1:
  node-2:
  node-3:
  prometheus:
  grafana:
