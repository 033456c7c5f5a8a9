# Broker, tools and benchmark in one image of the one binary:
#
#   docker build -t highwater .
#   docker run -d --read-only -v highwater-data:/var/lib/highwater \
#       -p 127.0.0.1:7171:7171 -p 127.0.0.1:9092:9092 -p 127.0.0.1:7170:7170 highwater
#
# Clients with Kafka's protocol then use localhost:9092. docs/start/KAFKA.md says how those in other containers do.
# The console is at https://localhost:7170; docs/start/INSTALL.md says how to log in.
# For the schema registry, add `-e HIGHWATER_SCHEMAS_LISTEN=0.0.0.0:7190 -p 127.0.0.1:7190:7190`.
#
# PROFILE is a Cargo profile: `dist` is what is shipped, `dev` compiles fastest.

ARG PROFILE=dist

# The manifests, and an empty source for each of their targets. This changes far less often than the sources do.
FROM rust:1.100-bookworm AS outline
LABEL org.opencontainers.image.title=highwater
WORKDIR /src
COPY . .
RUN cargo metadata --no-deps --offline --format-version 1 >/targets.json \
    && find . -type f ! -name Cargo.toml ! -name Cargo.lock -delete \
    && find . -type l -delete \
    && grep -o '"src_path":"[^"]*' /targets.json | cut -d '"' -f 4 \
        | while read -r source; do printf '//! Empty.\n#![allow(dead_code)]\nfn main() {}\n' >"$source"; done \
    && find . -type d -empty -delete

# The dependencies alone, so that a change of our own sources does not compile them again.
FROM rust:1.100-bookworm AS dependencies
ARG PROFILE
# Releases have fat LTO, which saves a tenth of the CPU time of small requests, but needs 4 GB and ten minutes of one core.
ARG LTO=thin
ENV CARGO_INCREMENTAL=0 CARGO_PROFILE_DIST_LTO=$LTO
WORKDIR /src
COPY --from=outline /src .
RUN cargo build --profile "$PROFILE" --locked --no-default-features --package highwater

FROM dependencies AS build
ARG PROFILE
LABEL org.opencontainers.image.title=highwater
COPY . .
# Cargo goes by times, and those of the sources are older than those of the empty ones above.
RUN find . -path ./target -prune -o -name '*.rs' -exec touch {} + \
    && cargo build --profile "$PROFILE" --locked --no-default-features --package highwater \
    && cp target/*/highwater /usr/local/bin/

# packaging/image builds this stage around a finished binary. It needs files above the COPYs, and configuration below them.
FROM debian:bookworm-slim
# A fixed number, so that files on a host or in a network file system can be given to it.
RUN groupadd --gid 7171 highwater \
    && useradd --uid 7171 --gid highwater --no-create-home --home-dir /var/lib/highwater \
               --shell /usr/sbin/nologin highwater \
    && install -d -o highwater -g highwater -m 0750 /var/lib/highwater
# A new volume gets the owner of its mount point; these are for the certificates of docker-compose.yml. The link makes
# `docker exec NAME highwater ...` the administrator of a broker that runs with --secure.
RUN install -d -o highwater -g highwater -m 0700 /etc/highwater /pki /pki/ca /pki/node-1 /pki/node-2 /pki/node-3 /pki/user-admin \
    && install -d /etc/xdg \
    && ln -s /var/lib/highwater/security/user-admin /etc/xdg/highwater
# What Compose files and Testcontainers expect of Apache's, Confluent's and Bitnami's images (docs/start/COMPOSE.md).
RUN install -d -o highwater -g highwater /var/lib/kafka /var/lib/kafka/data /opt/kafka /tmp/kraft-combined-logs \
        /tmp/kafka-logs /bitnami /bitnami/kafka /bitnami/kafka/data \
    && install -d /etc/kafka/docker /etc/confluent/docker /opt/kafka/bin /opt/bitnami/kafka /opt/bitnami/scripts/kafka \
    && printf '#!/bin/sh\nexec env "$@" highwater broker --container\n' >/etc/kafka/docker/run \
    && printf '#!/bin/sh\nexec "$@"\n' >/opt/bitnami/scripts/kafka/entrypoint.sh \
    && for script in kafka-topics.sh kafka-broker-api-versions.sh kafka-cluster.sh cub nc; do \
        printf '#!/bin/sh\nexec highwater kafka-script %s "$@"\n' "$script" >"/opt/kafka/bin/$script" \
        && ln -sf "/opt/kafka/bin/$script" "/usr/bin/$script" \
        && ln -sf "/opt/kafka/bin/$script" "/usr/bin/${script%.sh}"; done \
    && chmod 755 /etc/kafka/docker/run /opt/bitnami/scripts/kafka/entrypoint.sh /opt/kafka/bin/* \
    && ln -s /opt/kafka/bin /opt/bitnami/kafka/bin \
    && ln -s /etc/kafka/docker/run /etc/confluent/docker/run \
    && ln -s /etc/kafka/docker/run /opt/bitnami/scripts/kafka/run.sh
COPY --from=build /usr/local/bin/highwater /usr/local/bin/
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
LABEL org.opencontainers.image.title=highwater \
      org.opencontainers.image.description="An append-only distributed log broker" \
      org.opencontainers.image.licenses=Apache-2.0
# In a container the loopback address reaches nobody, so all listeners are open to the network, and the broker is secured.
# Kafka's clients connect again to the address that the broker tells them: the published port of the host.
ENV XDG_CONFIG_HOME=/etc/xdg \
    HIGHWATER_DATA_DIR=/var/lib/highwater \
    HIGHWATER_LISTEN=0.0.0.0:7171 \
    HIGHWATER_ADMIN_LISTEN=0.0.0.0:7180 \
    HIGHWATER_CONSOLE_LISTEN=0.0.0.0:7170 \
    HIGHWATER_KAFKA_LISTENERS=0.0.0.0:9092 \
    HIGHWATER_KAFKA_ADVERTISED_LISTENERS=localhost:9092
USER 7171:7171
WORKDIR /var/lib/highwater
VOLUME /var/lib/highwater
EXPOSE 7170 7171 7175 7180 7190 9092
# The start period is for the recovery of large logs after a crash: until it is over, an unready
# broker is "starting", not "unhealthy".
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m --retries=3 CMD ["highwater", "health"]
# No shell in between: SIGTERM reaches the broker, which hands over, flushes and ends.
# The broker runs as with --secure, unless Kafka's variables declare listeners in plain text.
CMD ["highwater", "broker", "--container"]
