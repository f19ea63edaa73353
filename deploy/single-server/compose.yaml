services:
  node:
    image: ${QUORATE_IMAGE:-quorate}
    command: [node]
    restart: unless-stopped
    logging: &logging {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    environment:
      QUORATE_DATA: ${QUORATE_NODE_DATA:-/data/node}
      QUORATE_BACKUP_DIR: /backups
      QUORATE_HTTP: ":5000"
      QUORATE_TOKENS: >-
        ${QUORATE_ADMIN_TOKEN:?}, app:submit+read+store+topics:${QUORATE_APP_TOKEN:?},
        worker:work+submit+read+store+topics:${QUORATE_WORKER_TOKEN:?}
    ports: ["127.0.0.1:${QUORATE_PORT1:-5000}:5000"]
    volumes: ["data:/data", "backups:/backups"]
  worker: &worker
    image: ${QUORATE_IMAGE:-quorate}
    entrypoint: [quorate]
    command: [worker, tasks]
    restart: unless-stopped
    logging: *logging
    stop_grace_period: 30s
    depends_on: [node]
    working_dir: /app
    environment: &app
      QUORATE_URL: http://node:5000
      QUORATE_TOKEN: ${QUORATE_WORKER_TOKEN:?}
    volumes: ["./app:/app:ro"]
  admin:
    <<: *worker
    command: [--help]
    profiles: [admin]
    depends_on: []
    user: "10001:10001" # The node's user.
    environment: {<<: *app, QUORATE_TOKEN: "${QUORATE_ADMIN_TOKEN:?}"}
    volumes: ["./app:/app:ro", "data:/data", "backups:/backups"]
volumes: {data: {}, backups: {}}
