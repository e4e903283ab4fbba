# A payment service: `web` queues deposits in PostgreSQL, and `worker` credits them to an account.
# This file describes the application alone. README.md shows how to test it.
name: payments

x-app: &app
  image: payments-app
  restart: unless-stopped
  environment:
    # Without keepalives, a query waits indefinitely if the database loses power.
    DATABASE: host=db user=postgres connect_timeout=2 keepalives_idle=2 keepalives_interval=1 keepalives_count=2
    # Without this timeout, a worker that loses power in a transaction keeps its row locks for hours.
    PGOPTIONS: -c idle_in_transaction_session_timeout=5s
    FIXED: ${FIXED:-}
  depends_on:
    db: {condition: service_healthy}

services:
  db:
    image: payments-db
    build: {context: ., target: db}
    restart: unless-stopped
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host, db]
      interval: 2s
  web:
    <<: *app
    build: {context: ., target: app}
    command: [python3, web.py]
    ports: ["127.0.0.1:8000:8000"]
  worker:
    <<: *app
    command: [python3, worker.py]

volumes:
  data:
