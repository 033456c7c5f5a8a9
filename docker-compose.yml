# Three brokers that form a cluster, and a client. Needs nothing but this directory:
#
#   docker-compose up -d                                        builds the image first, if there is none
#   docker-compose run --rm client highwater cluster info
#   docker-compose run --rm client highwater topic create orders -p 3 -r 3
#   docker-compose down                                         the data stays; `down -v` deletes it
#
# (`docker compose` does the same.) Every broker has its own name, number, rack and volume; all else
# is the same. Any setting can be added under `environment`: `highwater config explain KEY` names its
# variable. `down` needs the same `--profile` options as `up`.
#
# Clients are told one address of each broker: its name here and its port. Containers of this network
# resolve it, so a client in one needs nothing more. On the host, the same ports are published on the
# loopback address, and one line in /etc/hosts makes the names lead there:
#
#   127.0.0.1 broker1 broker2 broker3
#
# That is why the ports differ. Clients with Kafka's protocol use broker1:9092 in containers, and 127.0.0.1:9093 on the
# host. Another address for the host to publish on: PUBLISH_ON=10.0.0.5; Kafka's clients are then told
# KAFKA_HOST=10.0.0.5, which must be set from the first start on, because the certificates name it.
#
# The cluster is secured (docs/operating/SECURITY.md). Its first start makes the certificates, and the service `client` is the
# administrator. Clients on the host need its files, or a user that it has created:
#
#   mkdir -m 700 admin && docker-compose run --rm -T client tar -cC /etc/highwater . | tar -xC admin
#   highwater topic list --client-config admin/client.toml
#
# Every broker has a console that shows the whole cluster: https://localhost:7170, :7270 and :7370. The user is `admin`, the
# password is in admin/password, and the browser has to trust admin/nodes-ca.pem.
#
# Every broker also serves the schema registry, with the same users and authority: https://broker1:7190 in containers, and
# https://localhost:7190, :7191 and :7192 on the host.
#
# `docker-compose --profile monitoring up -d` adds Prometheus with the alert rules (http://localhost:9090) and Grafana with
# the dashboards (http://localhost:3000). Both ask for no login, and are only published on the loopback address. No test runs
# their images.
#
# `docker-compose --env-file packaging/tiered.env --profile tiered up -d` adds an S3 server, SeaweedFS, for topics with
# `-c tiered=on` (docs/operating/TIERED-STORAGE.md). It is for trials: it keeps one copy, its key is public, and no test runs its image.
# For a bucket elsewhere, change the values of that file and leave the profile out. Every later `up` needs the file too.
#
# `SECURITY=permissive docker-compose up -d` also lets everybody in without TLS and login, for experiments.

x-broker: &broker
  image: ${IMAGE:-highwater:latest}
  build: .
  restart: unless-stopped
  command: ["highwater", "broker"]
  depends_on:
    certificates:
      condition: service_completed_successfully
  # The volume and /tmp are all that a broker writes to.
  read_only: true
  tmpfs:
    - /tmp
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  # Longer than shutdown.timeout (30s): leadership is handed over and the logs are flushed.
  stop_grace_period: 40s
  # Connections, and the files of segments. An engine that may not have so many itself says "error
  # setting rlimit": NOFILE=20000 asks for less.
  ulimits:
    nofile:
      soft: ${NOFILE:-65536}
      hard: ${NOFILE:-65536}
  healthcheck:
    test: ["CMD", "highwater", "health"]
    interval: 5s
    timeout: 5s
    retries: 5
    start_period: 2m

x-environment: &environment
  # It names the certificates. The health check reads it, too.
  HIGHWATER_CONFIG: /etc/highwater/highwater.toml
  HIGHWATER_SECURITY_MODE: "${SECURITY:-on}"
  HIGHWATER_CLUSTER_SEEDS: broker1:7175,broker2:7175,broker3:7175
  HIGHWATER_ADMIN_LISTEN: 0.0.0.0:7180
  HIGHWATER_SCHEMAS_LISTEN: 0.0.0.0:7190
  # Empty variables count as unset.
  HIGHWATER_TIER_STORE: "${TIER_STORE:-}"
  HIGHWATER_TIER_ENDPOINT: "${TIER_ENDPOINT:-}"
  HIGHWATER_TIER_REGION: "${TIER_REGION:-}"
  HIGHWATER_TIER_ALLOW_HTTP: "${TIER_ALLOW_HTTP:-}"
  AWS_ACCESS_KEY_ID: "${TIER_KEY_ID:-}"
  AWS_SECRET_ACCESS_KEY: "${TIER_SECRET:-}"

x-monitoring: &monitoring
  profiles:
    - monitoring
  restart: unless-stopped
  depends_on:
    monitoring-files:
      condition: service_completed_successfully
  # The group of those files.
  group_add:
    - "7171"
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true

services:
  # Runs once, and is the only service with the keys of the authorities. Certificates last a year; running brokers take
  # new ones: `docker-compose run --rm certificates highwater security renew --dir /pki`.
  certificates:
    image: ${IMAGE:-highwater:latest}
    build: .
    network_mode: none
    read_only: true
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    healthcheck:
      disable: true
    command:
      - sh
      - -c
      - >-
        test -e /pki/ca/domain || highwater security init --dir /pki
        --node 1=broker1,${KAFKA_HOST:-127.0.0.1}
        --node 2=broker2,${KAFKA_HOST:-127.0.0.1}
        --node 3=broker3,${KAFKA_HOST:-127.0.0.1}
    volumes:
      - authorities:/pki/ca
      - broker1-keys:/pki/node-1
      - broker2-keys:/pki/node-2
      - broker3-keys:/pki/node-3
      - admin-keys:/pki/user-admin

  broker1:
    <<: *broker
    environment:
      <<: *environment
      HIGHWATER_NODE_ID: "1"
      HIGHWATER_RACK: rack1
      HIGHWATER_LISTEN: 0.0.0.0:7171
      HIGHWATER_ADVERTISED_LISTEN: broker1:7171
      HIGHWATER_KAFKA_LISTENERS: containers://0.0.0.0:9092,host://0.0.0.0:9093
      HIGHWATER_KAFKA_ADVERTISED_LISTENERS: containers://broker1:9092,host://${KAFKA_HOST:-127.0.0.1}:9093
    ports:
      - "${PUBLISH_ON:-127.0.0.1}:7171:7171"
      - "${PUBLISH_ON:-127.0.0.1}:9093:9093"
      - "${PUBLISH_ON:-127.0.0.1}:7180:7180"
      - "${PUBLISH_ON:-127.0.0.1}:7190:7190"
      - "${PUBLISH_ON:-127.0.0.1}:7170:7170"
    volumes:
      - broker1-data:/var/lib/highwater
      - broker1-keys:/etc/highwater:ro

  broker2:
    <<: *broker
    environment:
      <<: *environment
      HIGHWATER_NODE_ID: "2"
      HIGHWATER_RACK: rack2
      HIGHWATER_LISTEN: 0.0.0.0:7172
      HIGHWATER_ADVERTISED_LISTEN: broker2:7172
      HIGHWATER_KAFKA_LISTENERS: containers://0.0.0.0:9092,host://0.0.0.0:9094
      HIGHWATER_KAFKA_ADVERTISED_LISTENERS: containers://broker2:9092,host://${KAFKA_HOST:-127.0.0.1}:9094
    ports:
      - "${PUBLISH_ON:-127.0.0.1}:7172:7172"
      - "${PUBLISH_ON:-127.0.0.1}:9094:9094"
      - "${PUBLISH_ON:-127.0.0.1}:7181:7180"
      - "${PUBLISH_ON:-127.0.0.1}:7191:7190"
      - "${PUBLISH_ON:-127.0.0.1}:7270:7170"
    volumes:
      - broker2-data:/var/lib/highwater
      - broker2-keys:/etc/highwater:ro

  broker3:
    <<: *broker
    environment:
      <<: *environment
      HIGHWATER_NODE_ID: "3"
      HIGHWATER_RACK: rack3
      HIGHWATER_LISTEN: 0.0.0.0:7173
      HIGHWATER_ADVERTISED_LISTEN: broker3:7173
      HIGHWATER_KAFKA_LISTENERS: containers://0.0.0.0:9092,host://0.0.0.0:9095
      HIGHWATER_KAFKA_ADVERTISED_LISTENERS: containers://broker3:9092,host://${KAFKA_HOST:-127.0.0.1}:9095
    ports:
      - "${PUBLISH_ON:-127.0.0.1}:7173:7173"
      - "${PUBLISH_ON:-127.0.0.1}:9095:9095"
      - "${PUBLISH_ON:-127.0.0.1}:7182:7180"
      - "${PUBLISH_ON:-127.0.0.1}:7192:7190"
      - "${PUBLISH_ON:-127.0.0.1}:7370:7170"
    volumes:
      - broker3-data:/var/lib/highwater
      - broker3-keys:/etc/highwater:ro

  # Not started by `up`: `docker-compose run --rm client highwater VERB ...`. It does not depend on the
  # brokers, so that running it never starts one that was stopped on purpose.
  client: &client
    image: ${IMAGE:-highwater:latest}
    build: .
    profiles:
      - client
    read_only: true
    tmpfs:
      - /tmp
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    healthcheck:
      disable: true
    environment:
      HIGHWATER_BOOTSTRAP: broker1:7171,broker2:7172,broker3:7173
      HIGHWATER_CLIENT_CONFIG: /etc/highwater/client.toml
    volumes:
      - admin-keys:/etc/highwater:ro
    command: ["highwater", "cluster", "info"]

  # Brokers do not depend on it: they start without their store. Its master, filer and volumes ask for no login, so they
  # listen only inside the container.
  store:
    image: chrislusf/seaweedfs:4.18
    profiles:
      - tiered
    restart: unless-stopped
    stop_grace_period: 60s
    security_opt:
      - no-new-privileges:true
    environment:
      AWS_ACCESS_KEY_ID: "${TIER_KEY_ID:-}"
      AWS_SECRET_ACCESS_KEY: "${TIER_SECRET:-}"
    volumes:
      - store-data:/data
    entrypoint:
      - sh
      - -ec
      - |
        : "$${AWS_SECRET_ACCESS_KEY:?add --env-file packaging/tiered.env}"
        until printf 's3.bucket.list\n' | weed shell -master=127.0.0.1:9333 | grep -qw highwater; do
          sleep 1
          printf 's3.bucket.create -name highwater\n' | weed shell -master=127.0.0.1:9333 || true
        done &
        exec weed -logtostderr server -dir=/data -ip=127.0.0.1 -ip.bind=127.0.0.1 \
          -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=1024 -volume.max=0 \
          -s3 -s3.ip.bind=0.0.0.0 -s3.port.iceberg=0

  # Runs once for each `up`: a user and a token for Prometheus, and the rules and dashboards of this version.
  monitoring-files:
    <<: *client
    profiles:
      - monitoring
    depends_on:
      broker1:
        condition: service_healthy
    volumes:
      - admin-keys:/etc/highwater:ro
      - monitoring-files:/var/lib/highwater
    command:
      - sh
      - -ec
      - |
        umask 027
        if [ ! -s prometheus.token ]; then
          highwater user list | grep -qw '^monitor' || highwater user create monitor --no-password
          highwater acl allow monitor describe --cluster
          highwater token create "prometheus-$$(date +%s)" --for monitor --forever >prometheus.token
        fi
        cat /etc/highwater/nodes-ca.pem >nodes-ca.pem
        highwater monitoring alerts >alerts.yml
        mkdir -p dashboards
        highwater monitoring dashboard cluster >dashboards/cluster.json
        highwater monitoring dashboard topic >dashboards/topic.json

  prometheus:
    <<: *monitoring
    image: prom/prometheus:v3.5.0
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - monitoring-files:/highwater:ro
      - prometheus-data:/prometheus
      - ./packaging/monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro

  grafana:
    <<: *monitoring
    image: grafana/grafana:12.1.0
    environment:
      # Everybody may look, and nobody can log in with the default password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /highwater/dashboards/cluster.json
    ports:
      - "127.0.0.1:3000:3000"
    volumes:
      - monitoring-files:/highwater:ro
      - ./packaging/monitoring/grafana-datasources.yml:/etc/grafana/provisioning/datasources/highwater.yml:ro
      - ./packaging/monitoring/grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/highwater.yml:ro

volumes:
  broker1-data:
  broker2-data:
  broker3-data:
  authorities:
  broker1-keys:
  broker2-keys:
  broker3-keys:
  admin-keys:
  monitoring-files:
  prometheus-data:
  store-data:
