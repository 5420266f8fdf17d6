# Three brokers with TLS, authentication and ACLs, from a clone or an unpacked release archive:
#
#     docker compose -f deploy/compose.secure.yaml up --detach --wait
#     docker compose -f deploy/compose.secure.yaml exec node-1 dlog cluster status
#
# The ports are those of compose.yaml, so only one of the two runs at a time. docs/DEPLOYMENT.md shows how to connect.
name: dlog-secure

x-image: &image
  image: ${BROKER_IMAGE:-distributedlog}
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    args:
      PROGRAM: ${BROKER_PROGRAM:-clone}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-broker: &broker
  <<: *image
  depends_on:
    secrets:
      condition: service_completed_successfully
  restart: unless-stopped
  stop_grace_period: 45s

x-settings: &settings
  DLOG_KAFKA: INSIDE://0.0.0.0:9092,HOST://0.0.0.0:19092
  DLOG_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:SASL_SSL,HOST:SASL_SSL
  DLOG_HTTP: tls://0.0.0.0:9644
  DLOG_REGISTRY: tls://0.0.0.0:8081
  DLOG_CONSOLE_ACCESS: open
  DLOG_PEER: 0.0.0.0:9093
  DLOG_JOIN: node-1:9093,node-2:9093,node-3:9093
  DLOG_PEER_SECURITY: tls
  DLOG_TLS_DIR: /etc/dlog
  DLOG_SUPER_USERS: User:admin
  DLOG_DLOG_ADMIN_FILE: /etc/dlog/admin
  DLOG_COMMAND_CONFIG: /etc/dlog/client.properties

services:
  # Creates the CA, the certificates and the password at the first start, and gives each node its files. Only this service
  # sees the CA key.
  secrets:
    <<: *image
    user: root
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    healthcheck:
      disable: true
    entrypoint: [sh, -euc]
    command:
      - |
        cd /authority
        here=localhost,127.0.0.1
        test -e ca.key || dlog cluster secure . --node node-1=node-1,$$here --node node-2=node-2,$$here --node node-3=node-3,$$here
        for node in node-1 node-2 node-3; do
          cp $$node/tls.* $$node/ca.crt $$node/admin client.properties /$$node
          chown -R 1000:1000 /$$node
        done
    volumes:
      - {type: volume, source: "authority", target: /authority}
      - files-1:/node-1
      - files-2:/node-2
      - files-3:/node-3

  node-1:
    <<: *broker
    environment:
      <<: *settings
      DLOG_NODE_ID: 1
      DLOG_ADVERTISED_LISTENERS: INSIDE://node-1:9092,HOST://127.0.0.1:9091
    ports: ["127.0.0.1:9091:19092", "127.0.0.1:9644:9644", "127.0.0.1:8081:8081"]
    volumes: ["node-1:/var/lib/dlog", "files-1:/etc/dlog:ro"]

  node-2:
    <<: *broker
    environment:
      <<: *settings
      DLOG_NODE_ID: 2
      DLOG_ADVERTISED_LISTENERS: INSIDE://node-2:9092,HOST://127.0.0.1:9092
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9645:9644", "127.0.0.1:8082:8081"]
    volumes: ["node-2:/var/lib/dlog", "files-2:/etc/dlog:ro"]

  node-3:
    <<: *broker
    environment:
      <<: *settings
      DLOG_NODE_ID: 3
      DLOG_ADVERTISED_LISTENERS: INSIDE://node-3:9092,HOST://127.0.0.1:9093
    ports: ["127.0.0.1:9093:19092", "127.0.0.1:9646:9644", "127.0.0.1:8083:8081"]
    volumes: ["node-3:/var/lib/dlog", "files-3:/etc/dlog:ro"]

volumes:
  authority:
  files-1:
  files-2:
  files-3:
  node-1:
  node-2:
  node-3:
