# Broker, tools and benchmark in one image of the one binary:
#
#   docker build -t highwater .
#   docker run -d --read-only -v highwater-data:/var/lib/highwater \
#       -p 127.0.0.1:7171:7171 -p 127.0.0.1:9092:9092 -p 127.0.0.1:7170:7170 highwater
#
# Clients with Kafka's protocol then use localhost:9092. docs/KAFKA.md says how those in other containers do.
# The console is at https://localhost:7170; docs/INSTALL.md says how to log in.
#
# PROFILE is a Cargo profile: `dist` is what is shipped, `dev` compiles fastest.

ARG PROFILE=dist

# The dependencies alone, so that a change of our own sources does not compile them again.
FROM rust:1.95-bookworm AS dependencies
ARG PROFILE
ENV CARGO_INCREMENTAL=0
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY protocol/Cargo.toml protocol/
COPY storage/Cargo.toml storage/
COPY coordination/Cargo.toml coordination/
COPY config/Cargo.toml config/
COPY security/Cargo.toml security/
COPY kafka/Cargo.toml kafka/
COPY replica/Cargo.toml replica/
COPY transport/Cargo.toml transport/
COPY client/Cargo.toml client/
COPY broker/Cargo.toml broker/
COPY diagnosis/Cargo.toml diagnosis/
COPY console/Cargo.toml console/
COPY verify/Cargo.toml verify/
COPY rig/Cargo.toml rig/
COPY cli/Cargo.toml cli/
COPY tests/Cargo.toml tests/
COPY tests/simulation/Cargo.toml tests/simulation/
COPY benches/Cargo.toml benches/
# Cargo wants every member of the workspace with a source, even those that are not built here.
RUN for member in */ tests/simulation/; do mkdir "$member/src" && echo '//! Empty.' >"$member/src/lib.rs"; done \
    && printf '//! Empty.\nfn main() {}\n' >cli/src/main.rs \
    && mkdir benches/benches \
    && sed -n 's|^name = "\(.*\)"$|benches/benches/\1.rs|p' benches/Cargo.toml | xargs touch \
    && cargo build --profile "$PROFILE" --locked --package highwater \
    && rm -r */src tests/simulation/src

FROM dependencies AS build
ARG PROFILE
LABEL org.opencontainers.image.title=highwater
COPY protocol protocol
COPY storage storage
COPY coordination coordination
COPY config config
COPY security security
COPY kafka kafka
COPY replica replica
COPY transport transport
COPY client client
COPY broker broker
COPY diagnosis diagnosis
COPY console console
COPY verify verify
COPY rig rig
COPY cli cli
# Cargo goes by times, and those of the sources are older than those of the empty ones above.
RUN for member in tests tests/simulation benches; do mkdir -p $member/src && touch $member/src/lib.rs; done \
    && find . -path ./target -prune -o -name '*.rs' -exec touch {} + \
    && cargo build --profile "$PROFILE" --locked --package highwater \
    && cp target/*/highwater /usr/local/bin/

# packaging/image builds this stage around a finished binary. It needs files above the COPY, and configuration below it.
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
COPY --from=build /usr/local/bin/highwater /usr/local/bin/
LABEL org.opencontainers.image.title=highwater \
      org.opencontainers.image.description="An append-only distributed log broker" \
      org.opencontainers.image.licenses=Apache-2.0
# In a container the loopback address reaches nobody, so all listeners are open to the network, and the broker is closed.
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
EXPOSE 7170 7171 7175 7180 9092
# The start period is for the recovery of large logs after a crash: until it is over, an unready
# broker is "starting", not "unhealthy".
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m --retries=3 CMD ["highwater", "health"]
# No shell in between: SIGTERM reaches the broker, which hands over, flushes and ends.
CMD ["highwater", "broker", "--secure"]
