# The lictor image. `.docker/build` builds it, and src/manual/containers.md describes it.
# The build context is either the checkout, or .docker with a prebuilt program named `lictor` beside it.

# BASE is derived from Debian, and its glibc is at least as new as the one that the program was linked with.
ARG BASE=debian:13-slim
ARG BUILDER=rust:1-slim-bookworm

FROM ${BUILDER} AS build
WORKDIR /src
COPY . .
RUN if [ ! -f lictor ]; then \
      cargo build --locked --profile dist --bin lictor && mv target/dist/lictor . && rm -r target; \
    fi

FROM ${BASE}

# tini reaps orphaned processes, and setpriv drops root. Health checks of existing Compose files call curl,
# wget and jq, which Consul's image has.
RUN if ! { command -v tini && command -v setpriv && command -v curl && command -v wget && command -v jq && \
           [ -d /etc/ssl/certs ]; } >/dev/null; then \
      apt-get update && \
      DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates curl jq tini util-linux wget && \
      rm -rf /var/lib/apt/lists/*; \
    fi

COPY --from=build /src/lictor /usr/local/bin/lictor
COPY .docker/docker-entrypoint.sh /usr/local/bin/

# The IDs are those of Consul's image. Group 0 may write because `--user UID` runs with that group.
# `lictor version` fails the build if the program does not match the base's architecture or glibc.
RUN echo 'consul:x:100:1000::/consul:/bin/sh' >>/etc/passwd && \
    echo 'consul:x:1000:' >>/etc/group && \
    install -d -m 755 /consul && \
    install -d -o 100 -g 0 -m 775 /consul/data /consul/config && \
    ln -s /usr/local/bin/lictor /bin/consul && \
    chmod 755 /usr/local/bin/docker-entrypoint.sh && \
    lictor version

VOLUME /consul/data
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8600 8600/udp

# There is no USER, because the entry script needs root to change the owner of a mounted directory.
# There is no HEALTHCHECK, because one that needs a leader would restart every server during an outage.
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["agent", "-dev", "-client", "0.0.0.0"]
