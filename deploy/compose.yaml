# Three Covey nodes on one machine, to try a cluster. From the repository root:
#     docker compose --file deploy/compose.yaml up --build --wait
# The API of node 1 is then on port 7400, of node 2 on 7410, of node 3 on 7420. The nodes communicate without TLS
# on a private network (`--insecure`). Node 1 creates the cluster when its volume is empty (`--init`), the
# others join it; later starts find their identity in their volume and need neither.

name: covey

x-node: &node
  image: covey
  restart: on-failure
  stop_grace_period: 60s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, covey, status]
    interval: 5s
    timeout: 3s
    retries: 12
    start_period: 10s

# These use the image that covey-1 builds. Parallel builds of one tag fail with the containerd image store.
x-joining: &joining
  <<: *node
  pull_policy: never
  depends_on: [covey-1]

x-settings: &settings
  # By default, each of the three nodes would take half of the machine's memory.
  COVEY_MEMORY: ${COVEY_MEMORY:-1GiB}
  COVEY_DATA_DIR: /var/lib/covey
  COVEY_API_LISTEN: 0.0.0.0:7400
  COVEY_PEER_LISTEN: 0.0.0.0:7401

services:
  covey-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Containerfile
    command: [start, --insecure, --init, flights]
    environment:
      <<: *settings
      COVEY_API_ADVERTISE: covey-1:7400
      COVEY_PEER_ADVERTISE: covey-1:7401
      COVEY_ZONE: a
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["data-1:/var/lib/covey"]

  covey-2:
    <<: *joining
    command: [start, --insecure, --join, "covey-1:7400"]
    environment:
      <<: *settings
      COVEY_API_ADVERTISE: covey-2:7400
      COVEY_PEER_ADVERTISE: covey-2:7401
      COVEY_ZONE: b
    ports: ["127.0.0.1:7410:7400"]
    volumes: ["data-2:/var/lib/covey"]

  covey-3:
    <<: *joining
    command: [start, --insecure, --join, "covey-1:7400"]
    environment:
      <<: *settings
      COVEY_API_ADVERTISE: covey-3:7400
      COVEY_PEER_ADVERTISE: covey-3:7401
      COVEY_ZONE: c
    ports: ["127.0.0.1:7420:7400"]
    volumes: ["data-3:/var/lib/covey"]

volumes:
  data-1: {}
  data-2: {}
  data-3: {}
