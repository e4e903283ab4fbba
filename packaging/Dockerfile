# docker build -f packaging/Dockerfile -t gamekeeper .
# docker run -p 2181:2181 -v data:/data gamekeeper
#
# The image has the paths, user, ports, variables and commands of the `zookeeper` image.
#
# The image also contains the simulator: docker run gamekeeper sim sweep --seeds 0..100 --out /tmp/runs
# Pass --build-arg REVISION=$(git rev-parse --short=12 HEAD) to record the revision in the simulator's output.
#
# The build stage and the base image use the same Debian release, so that the binaries find a
# matching C library. Another BASE needs bash, useradd, namei, setpriv and setsid.
ARG BASE=runtime
FROM rust:1.100-slim-trixie AS build
COPY . /src
ARG REVISION=unknown
RUN cd /src && GAMEKEEPER_REVISION=$REVISION cargo build --locked --profile dist \
  -p gamekeeper -p gamekeeper-cli -p gamekeeper-sim

# `--build-context binaries=DIR` replaces this stage, and so skips the compilation.
FROM scratch AS binaries
COPY --from=build /src/target/dist/gamekeeper /src/target/dist/zkcli /src/target/dist/sim \
  /src/target/dist/zkcheck /

# Health checks for the `zookeeper` image call these tools.
FROM debian:trixie-slim AS runtime
RUN apt-get update && apt-get install -y --no-install-recommends curl netcat-openbsd openssl procps wget \
  && rm -r /var/lib/apt/lists/*

FROM $BASE
COPY --from=binaries --chmod=755 / /usr/local/bin/
COPY --chmod=755 packaging/entrypoint.sh /docker-entrypoint.sh
# These are copies and not links, because a derived image may replace the entrypoint.
COPY --chmod=755 packaging/entrypoint.sh /usr/local/bin/zkServer.sh
COPY --chmod=755 packaging/entrypoint.sh /usr/local/bin/zkCli.sh
# The directories are writable by group 0, as OpenShift requires. Health checks also call the
# scripts by their path in a ZooKeeper release, or relative to the working directory, which only root
# may therefore change.
RUN groupadd --gid 1000 zookeeper && useradd --uid 1000 --gid 1000 --no-create-home zookeeper \
  && install -d -o zookeeper -g 0 -m 775 /conf /data /datalog /logs /var/lib/gamekeeper \
  && install -d /opt/gamekeeper \
  && ln -s /usr/local/bin /opt/gamekeeper/bin \
  && bash -ec 'for home in /apache-zookeeper-3.{8,9}.{0..7}-bin; do ln -s /opt/gamekeeper $home; done'
ENV ZOO_CONF_DIR=/conf ZOOCFGDIR=/conf ZOO_DATA_DIR=/data ZOO_DATA_LOG_DIR=/datalog ZOO_LOG_DIR=/logs \
  ZOO_TICK_TIME=2000 ZOO_INIT_LIMIT=5 ZOO_SYNC_LIMIT=2 ZOO_MAX_CLIENT_CNXNS=60 ZOO_AUTOPURGE_PURGEINTERVAL=0 \
  ZOO_AUTOPURGE_SNAPRETAINCOUNT=3 ZOO_STANDALONE_ENABLED=true ZOO_ADMINSERVER_ENABLED=true
WORKDIR /opt/gamekeeper
VOLUME /data /datalog /logs
EXPOSE 2181 2888 3888 8080
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["zkServer.sh", "start-foreground"]
