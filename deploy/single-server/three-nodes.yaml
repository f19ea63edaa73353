x-cluster: &cluster
  QUORATE_CLUSTER: node1=node:7600,node2=node2:7600,node3=node3:7600
  QUORATE_RAFT_BIND: 0.0.0.0:7600 # For IPv6: "[::]:7600"
  QUORATE_SECRET: ${QUORATE_CLUSTER_SECRET:?}
  QUORATE_DISK_BYTES_MAX: 26% # The nodes share one disk.
services:
  node: {environment: {<<: *cluster, QUORATE_ID: node1}}
  node2:
    extends: {file: compose.yaml, service: node}
    environment: {<<: *cluster, QUORATE_ID: node2}
    ports: !override ["127.0.0.1:${QUORATE_PORT2:-5001}:5000"]
    volumes: ["data2:/data"]
  node3:
    extends: {file: compose.yaml, service: node}
    environment: {<<: *cluster, QUORATE_ID: node3}
    ports: !override ["127.0.0.1:${QUORATE_PORT3:-5002}:5000"]
    volumes: ["data3:/data"]
  worker:
    depends_on: [node2, node3]
    environment: &urls {QUORATE_URL: "http://node:5000,http://node2:5000,http://node3:5000"}
  admin: {environment: *urls}
volumes: {data2: {}, data3: {}}
