# Images of prebuilt static binaries; `make docker` builds both.
#
#   make dist && docker build -f deployments/Dockerfile -t penstock:local dist
#
# The last stage, penstock, contains the engine, the CLI, and the workers that need
# no toolchain. The nats stage is the NATS server version that Penstock is tested
# with. The images have no shell, no packages, and only the user 65532. The build
# needs neither BuildKit nor a base image. Each stage must start with COPY: without
# BuildKit, it would otherwise get the platform of the build host.

FROM scratch AS nats
COPY nats-server /nats-server
COPY penstock /penstock
COPY --chown=65532:65532 home/ /
USER 65532:65532
EXPOSE 4222 6222 8222
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=5s --start-period=30s --retries=15 \
    CMD ["/penstock", "healthcheck", "--url", "http://127.0.0.1:8222/healthz?js-enabled-only=true"]
ENTRYPOINT ["/nats-server"]
CMD ["-c", "/etc/penstock/nats.conf", "-m", "8222"]

FROM scratch AS penstock
# CA certificates for TLS connections to webhooks, chat, and NATS.
COPY etc/ /etc/
# /data (0700), /tmp (1777)
COPY --chown=65532:65532 home/ /
COPY penstock /penstock
ARG VERSION=devel
ARG REVISION=unknown
LABEL org.opencontainers.image.title="penstock" \
      org.opencontainers.image.description="Takes changes to production with checks and approvals" \
      org.opencontainers.image.source="https://github.com/penstock-cd/penstock" \
      org.opencontainers.image.documentation="https://github.com/penstock-cd/penstock/tree/main/docs" \
      org.opencontainers.image.vendor="Penstock" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
ENV PENSTOCK_DATA=/data
USER 65532:65532
EXPOSE 4222 8420
STOPSIGNAL SIGTERM
# No HEALTHCHECK, because it depends on the command. See docker-compose.yml for the engine's.
ENTRYPOINT ["/penstock"]
CMD ["server", "--no-remember", "--listen", "0.0.0.0:4222", "--http", "0.0.0.0:8420"]
