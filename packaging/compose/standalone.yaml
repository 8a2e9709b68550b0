# One broker, without a login; docs/deploy.md has more.
#   docker compose -f standalone.yaml up --wait
# Clients on this host connect to 127.0.0.1:9092, and other services to broker:19092.
name: uringlog

services:
  broker:
    image: ${URINGLOG_IMAGE:-uringlog}
    environment:
      URINGLOG_LISTENERS: HOST://:9092,INTERNAL://:19092
      URINGLOG_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,INTERNAL://broker:19092
      URINGLOG_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INTERNAL:PLAINTEXT
      URINGLOG_HTTP: 0.0.0.0:9644
      # The container's host counts as another host, which otherwise gets no status page.
      URINGLOG_METRICS_PUBLIC: "true"
      # Tiered topics need a bucket. Compose takes the values from the shell or from .env.
      # URINGLOG_REMOTE: ${URINGLOG_REMOTE:?}
      # AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:?}
      # AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:?}
      # AWS_ENDPOINT_URL: ${AWS_ENDPOINT_URL:-}
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    volumes: ["data:/var/lib/uringlog"]
    healthcheck:
      test: [CMD, uringlog, health]
      interval: 5s
      start_period: 5m
    restart: unless-stopped
    stop_grace_period: 1m
    read_only: true
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges
      # The default profile blocks io_uring, and this one allows it.
      # - seccomp=../seccomp.json

volumes:
  data:
