# The image of dlog. From a clone, compiled in a container:
#
#     docker build -t distributedlog -f deploy/Dockerfile --build-arg SOURCE_COMMIT="$(git rev-parse HEAD)" .
#
# From an unpacked release archive, with the binary that it contains:
#
#     docker build -t distributedlog -f deploy/Dockerfile --build-arg PROGRAM=archive .
#
# With `--target dev` it is the image for development, which replaces a single node of Kafka (docs/TESTING.md).
#
# It needs BuildKit, which is Docker's default: only the stages that are used are built.
ARG PROGRAM=clone

FROM rust:1.100-slim-bookworm AS clone
WORKDIR /source
COPY . .
# `dlog --version` shows it.
ARG SOURCE_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/source/target \
    cargo build --profile dist --locked --package dlog \
    && cp target/dist/dlog /dlog

FROM scratch AS archive
COPY bin/dlog /dlog

FROM ${PROGRAM} AS program

FROM debian:bookworm-slim AS dev
# Health checks use nc.
RUN command -v nc || { apt-get update && apt-get install --yes --no-install-recommends netcat-openbsd && rm -r /var/lib/apt/lists/*; }
COPY --from=program /dlog /usr/local/bin/dlog
COPY deploy/dev /opt/dlog
RUN sh /opt/dlog/install
# Volumes of Apache's and Confluent's images belong to the user 1000, and those of Bitnami's image to the group 0.
USER 1000:0
WORKDIR /tmp
ENV DLOG_CONFIG=/opt/dlog/dlog.toml
EXPOSE 8081 9092 9644
# Kafka's images have no entry point and no health check. Testcontainers and set-up services rely on that.
CMD ["/opt/dlog/start"]

# The image for production is the last stage, and so the default.
FROM debian:bookworm-slim
COPY --from=program /dlog /usr/local/bin/dlog
# A new volume gets the owner of the directory that it is mounted on. The rest of the file system is never written to.
RUN install --directory --owner=1000 --group=1000 /var/lib/dlog
USER 1000:1000
ENV DLOG_DATA_DIR=/var/lib/dlog DLOG_KAFKA=0.0.0.0:9092 DLOG_HTTP=0.0.0.0:9644
VOLUME /var/lib/dlog
EXPOSE 9092 9093 9644
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s CMD ["dlog", "health"]
ENTRYPOINT ["dlog"]
CMD ["serve"]
