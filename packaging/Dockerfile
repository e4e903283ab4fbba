# docker build -f packaging/Dockerfile -t gamekeeper .
# docker run -p 2181:2181 -v gamekeeper:/var/lib/gamekeeper gamekeeper
#
# The container runs as any user that can write to the volume. The volume is writable by group 0,
# as OpenShift requires.
#
# The image also contains the simulator: docker run gamekeeper sim sweep --seeds 0..100 --out /tmp/runs
# Pass --build-arg REVISION=$(git rev-parse --short=12 HEAD) to record the revision in the simulator's output.
#
# The build stage and the base image use the same Debian release, so that the binaries find a
# matching C library.
ARG BASE=debian:trixie-slim
FROM rust:1.95-slim-trixie AS build
COPY . /src
ARG REVISION=unknown
RUN cd /src && GAMEKEEPER_REVISION=$REVISION cargo build --locked --profile dist --bins

# `--build-context binaries=DIR` replaces this stage, and so skips the compilation.
FROM scratch AS binaries
COPY --from=build /src/target/dist/gamekeeper /src/target/dist/zkcli /src/target/dist/sim \
  /src/target/dist/sim-exec /src/target/dist/zkcheck /src/target/dist/report /

FROM $BASE
COPY --from=binaries / /tmp/built/
COPY packaging /tmp/packaging
# Kubernetes needs a numeric user to verify that it is not root. /data and /datalog are the volumes
# of the `zookeeper` image.
RUN useradd --system --uid 999 --home-dir /var/lib/gamekeeper --shell /usr/sbin/nologin gamekeeper \
  && /tmp/packaging/install.sh /tmp/built \
  && install -m 755 /tmp/packaging/entrypoint.sh /usr/local/bin/ \
  && rm -r /etc/gamekeeper/zoo.cfg /tmp/built /tmp/packaging \
  && install -d -o gamekeeper -g 0 -m 770 /etc/gamekeeper /var/lib/gamekeeper /data /datalog
USER 999
VOLUME /var/lib/gamekeeper
EXPOSE 2181 2888
# The `ruok` fallback is for ZOO_ADMINSERVER_ENABLED=false.
HEALTHCHECK CMD ["bash", "-c", "ask() { exec 3<>/dev/tcp/127.0.0.1/$1 && printf \"$2\" >&3 && grep -q \"$3\" <&3; }; ask 8080 'GET /healthz HTTP/1.0\\r\\n\\r\\n' ' 200 ' || ask 2181 ruok ok"]
ENTRYPOINT ["entrypoint.sh"]
CMD ["gamekeeper", "/etc/gamekeeper/zoo.cfg"]
