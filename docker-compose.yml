# Three nodes and three workers: `docker compose up`, or `docker-compose up`.
# The nodes exchange Raft messages on a separate network, so that tests can cut it without
# disconnecting clients and workers.
#
#   curl -d '{"type": "process", "data": "Hello"}' -H 'Content-Type: application/json' localhost:5000/tasks
#   docker compose up --scale worker=5
#   docker compose --profile metrics up          # Prometheus on http://localhost:9090

x-image: &image
  image: ${QUORATE_IMAGE:-quorate:local}
  build:
    context: .
    args:
      BASE_IMAGE: ${BASE_IMAGE:-python:3.15-slim}
      QUORATE_COMPILED: ${QUORATE_COMPILED:-0} # To compile, see docs/operating/docker.md.
      WHEEL: ${QUORATE_WHEEL:-}
  init: true
  read_only: true
  tmpfs: ["/tmp"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  command: [node]
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    secret:
      condition: service_completed_successfully
  healthcheck:
    test:
      # This runs every few seconds on every node, so it imports as little as possible.
      - CMD
      - python
      - -ISc
      - |
        import socket
        node = socket.create_connection(("127.0.0.1", 5000), 3)
        node.sendall(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n")
        raise SystemExit(b" 200 " not in node.recv(64))
    interval: 5s
    timeout: 10s
    retries: 3
    start_period: 300s # For slow hosts and large disks. The first success ends this period.

x-node-environment: &node-environment
  QUORATE_CLUSTER: node1=node1-raft:7600,node2=node2-raft:7600,node3=node3-raft:7600
  QUORATE_RAFT_BIND: 0.0.0.0:7600
  QUORATE_HTTP: 0.0.0.0:5000
  # The ports are published only on 127.0.0.1. Before you change that, give the nodes tokens.
  QUORATE_ALLOW_OPEN_PORT: "1"
  QUORATE_DATA: /data
  # The three volumes share one disk, so each node gets a third of the usual 80%.
  QUORATE_DISK_BYTES_MAX: ${QUORATE_DISK_BYTES_MAX:-26%}
  QUORATE_SECRET_FILE: /secret/cluster
  QUORATE_SECOND_SECRET_FILE: /secret/second
  QUORATE_LEASE_SECONDS: ${QUORATE_LEASE_SECONDS:-15}
  QUORATE_IDEMPOTENCY_SECONDS: ${QUORATE_IDEMPOTENCY_SECONDS:-86400}
  QUORATE_ELECTION_SECONDS: ${QUORATE_ELECTION_SECONDS:-0.5}

services:
  # Creates the secret with which the nodes authenticate each other. Later starts keep it.
  secret:
    <<: *image
    entrypoint: [python, -c]
    command:
      - |
        import os, secrets
        try:
            made = os.open("/secret/cluster", os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o400)
        except FileExistsError:
            raise SystemExit(0)
        os.write(made, secrets.token_hex(32).encode())
        os.fsync(made)
    volumes: ["secret:/secret"]
    network_mode: none

  node1:
    <<: *node
    environment:
      <<: *node-environment
      QUORATE_ID: node1
    ports: ["127.0.0.1:${QUORATE_PORT1:-5000}:5000"]
    volumes: ["node1:/data", "secret:/secret:ro"]
    networks:
      http:
      raft:
        aliases: [node1-raft]

  node2:
    <<: *node
    environment:
      <<: *node-environment
      QUORATE_ID: node2
    ports: ["127.0.0.1:${QUORATE_PORT2:-5001}:5000"]
    volumes: ["node2:/data", "secret:/secret:ro"]
    networks:
      http:
      raft:
        aliases: [node2-raft]

  node3:
    <<: *node
    environment:
      <<: *node-environment
      QUORATE_ID: node3
    ports: ["127.0.0.1:${QUORATE_PORT3:-5002}:5000"]
    volumes: ["node3:/data", "secret:/secret:ro"]
    networks:
      http:
      raft:
        aliases: [node3-raft]

  # For experiments with five nodes. `quorate chaos` adds their ids, ports, volumes and networks.
  node4: &spare-node
    <<: *node
    environment: *node-environment
    profiles: [chaos]
  node5: *spare-node

  worker:
    <<: *image
    command: [worker]
    restart: unless-stopped
    stop_grace_period: 30s
    scale: 3
    environment:
      QUORATE_URL: http://node1:5000,http://node2:5000,http://node3:5000
      QUORATE_SLOTS: ${QUORATE_SLOTS:-}
    # Workers wait for a quorum by themselves, so they do not need healthy nodes to start.
    depends_on: [node1, node2, node3]
    networks: [http]

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [metrics]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/alerts.yml:/etc/prometheus/alerts.yml:ro
    networks: [http]

networks:
  http:
  raft:
    internal: true

volumes:
  secret:
  node1:
  node2:
  node3:
