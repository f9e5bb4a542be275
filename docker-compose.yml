# One NATS server, one engine, and workers, for development and as a template:
#
#   make docker && docker-compose up -d
#   penstock status --credential deployments/compose/admin.json
#   penstock events publish --credential deployments/compose/ci.json deployments/compose/event.json
#   penstock runs --credential deployments/compose/marta.json
#
# This file works as is, with public development passwords, so it listens only on
# localhost. For any other use, set the passwords and then PENSTOCK_BIND.
# deployments/compose/compose.env lists every setting.
#
# The images contain no shell, Git, or compiler, so these workers handle only
# notify and scan tasks. Build, test, deploy, and command tasks need your
# toolchain. Run a worker for them on this host, or in your own image that
# includes the Penstock binary:
#
#   penstock worker --credential deployments/compose/worker.json --kinds build,test,deploy,command

# To run three NATS servers, three engines, and their workers instead:
#
#   make docker && docker-compose --profile cluster up -d cluster-worker
#
# The notes above also apply to the cluster. It keeps working if you stop any one
# server or engine.

x-hardened: &hardened
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks: [penstock]

services:
  nats:
    <<: *hardened
    image: &nats-image "penstock-nats:${PENSTOCK_TAG:-local}"
    build: {context: ./dist, dockerfile: ../deployments/Dockerfile, target: nats}
    environment: &passwords
      PENSTOCK_SERVER_NAME: nats
      PENSTOCK_STORE_DIR: /data
      PENSTOCK_SYS_PASSWORD: "${PENSTOCK_SYS_PASSWORD:-dev-sys}"
      PENSTOCK_ENGINE_PASSWORD: "${PENSTOCK_ENGINE_PASSWORD:-dev-engine}"
      PENSTOCK_WORKER_PASSWORD: "${PENSTOCK_WORKER_PASSWORD:-dev-worker}"
      PENSTOCK_PUBLISHER_PASSWORD: "${PENSTOCK_PUBLISHER_PASSWORD:-dev-publisher}"
      PENSTOCK_ADMIN_PASSWORD: "${PENSTOCK_ADMIN_PASSWORD:-dev-admin}"
      PENSTOCK_MARTA_PASSWORD: "${PENSTOCK_MARTA_PASSWORD:-dev-marta}"
      PENSTOCK_LI_PASSWORD: "${PENSTOCK_LI_PASSWORD:-dev-li}"
      PENSTOCK_BOT_PASSWORD: "${PENSTOCK_BOT_PASSWORD:-dev-bot}"
    volumes:
      - nats-data:/data
      - &conf ./deployments/nats.conf:/etc/penstock/nats.conf:ro
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_NATS_PORT:-4222}:4222"]
    stop_grace_period: 30s

  engine: &engine
    <<: *hardened
    image: "penstock:${PENSTOCK_TAG:-local}"
    build: {context: ./dist, dockerfile: ../deployments/Dockerfile, target: penstock}
    command:
      - server
      - --no-remember
      - --nats=/etc/penstock/external.json
      - --workflows=/workflows
      - --http=0.0.0.0:8420
      - "--http-url=${PENSTOCK_HTTP_URL:-http://127.0.0.1:8420}"
    environment:
      PENSTOCK_ENGINE_PASSWORD: "${PENSTOCK_ENGINE_PASSWORD:-dev-engine}"
      # enables: docker-compose exec engine /penstock status
      PENSTOCK_CREDENTIAL: /etc/penstock/admin.json
      NATS_URL: nats://nats:4222
      NATS_PASSWORD: "${PENSTOCK_ADMIN_PASSWORD:-dev-admin}"
    volumes:
      - engine-data:/data
      - &external ./deployments/compose/external.json:/etc/penstock/external.json:ro
      - &admin ./deployments/compose/admin.json:/etc/penstock/admin.json:ro
      - &workflows "${PENSTOCK_WORKFLOWS:-./deployments/compose/workflows}:/workflows:ro"
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_HTTP_PORT:-8420}:8420"]
    healthcheck:
      test: ["CMD", "/penstock", "healthcheck"]
      interval: 2s
      timeout: 6s
      retries: 15
      start_period: 30s
    depends_on: {nats: {condition: service_healthy}}
    stop_grace_period: 30s

  # docker-compose up -d --scale worker=3
  worker: &worker
    <<: *hardened
    image: "penstock:${PENSTOCK_TAG:-local}"
    command:
      - worker
      - "--kinds=${PENSTOCK_WORKER_KINDS:-notify,scan}"
      - --drain=30s
    environment:
      PENSTOCK_CREDENTIAL: /etc/penstock/worker.json
      NATS_URL: nats://nats:4222
      NATS_PASSWORD: "${PENSTOCK_WORKER_PASSWORD:-dev-worker}"
    volumes:
      - ./deployments/compose/worker.json:/etc/penstock/worker.json:ro
    tmpfs: ["/tmp"]
    depends_on: {engine: {condition: service_healthy}}
    stop_grace_period: 45s

  # The cluster.
  nats-1: &clustered-nats
    <<: *hardened
    profiles: [cluster]
    image: *nats-image
    command: ["-c", "/etc/penstock/cluster.conf", "-m", "8222"]
    environment: {<<: *passwords, PENSTOCK_SERVER_NAME: nats-1}
    networks: {cluster: {aliases: [nats]}, routes: {aliases: [nats-1.routes]}}
    volumes: ["nats-1-data:/data", *conf, &clusterconf "./deployments/compose/cluster.conf:/etc/penstock/cluster.conf:ro"]
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_NATS_PORT:-4222}:4222"]
    stop_grace_period: 30s

  nats-2:
    <<: *clustered-nats
    environment: {<<: *passwords, PENSTOCK_SERVER_NAME: nats-2}
    networks: {cluster: {aliases: [nats]}, routes: {aliases: [nats-2.routes]}}
    volumes: ["nats-2-data:/data", *conf, *clusterconf]
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_NATS_PORT_2:-4223}:4222"]

  nats-3:
    <<: *clustered-nats
    environment: {<<: *passwords, PENSTOCK_SERVER_NAME: nats-3}
    networks: {cluster: {aliases: [nats]}, routes: {aliases: [nats-3.routes]}}
    volumes: ["nats-3-data:/data", *conf, *clusterconf]
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_NATS_PORT_3:-4224}:4222"]

  engine-1: &clustered-engine
    <<: *engine
    profiles: [cluster]
    command: [server, --no-remember, --nats=/etc/penstock/external.json, --replicas=3, --workflows=/workflows, "--http=0.0.0.0:8420", "--http-url=${PENSTOCK_HTTP_URL:-http://127.0.0.1:8420}"]
    networks: [cluster]
    depends_on: {nats-1: {condition: service_healthy}, nats-2: {condition: service_healthy}, nats-3: {condition: service_healthy}}
    volumes: ["engine-1-data:/data", *external, *admin, *workflows]
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_HTTP_PORT:-8420}:8420"]

  engine-2:
    <<: *clustered-engine
    volumes: ["engine-2-data:/data", *external, *admin, *workflows]
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_HTTP_PORT_2:-8421}:8420"]

  engine-3:
    <<: *clustered-engine
    volumes: ["engine-3-data:/data", *external, *admin, *workflows]
    ports: ["${PENSTOCK_BIND:-127.0.0.1}:${PENSTOCK_HTTP_PORT_3:-8422}:8420"]

  # docker-compose --profile cluster up -d --scale cluster-worker=3 cluster-worker
  cluster-worker:
    <<: *worker
    profiles: [cluster]
    networks: [cluster]
    depends_on: {engine-1: {condition: service_healthy}, engine-2: {condition: service_healthy}, engine-3: {condition: service_healthy}}

networks:
  penstock: {}
  cluster: {}
  routes: {internal: true} # traffic between the cluster's NATS servers

volumes:
  nats-data: {}
  engine-data: {}
  nats-1-data: {}
  nats-2-data: {}
  nats-3-data: {}
  engine-1-data: {}
  engine-2-data: {}
  engine-3-data: {}
