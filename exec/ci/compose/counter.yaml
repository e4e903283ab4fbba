# Expected: valid with MODE=sync. Otherwise, with --all-faults, a power cut breaks `the counter never goes back`.
# The server is linked with musl, and keeps its data in the container's writable layer.
x-sim: {phases: {faults_ms: 8000}}
services:
  counter:
    image: case-musl
    command: counter ${MODE:-}
    healthcheck: {test: nc 127.0.0.1 7000, interval: 1s}
  workload:
    image: case-musl
    command: /cases/ready
    depends_on: {counter: {condition: service_healthy}}
    volumes: ["./bin:/cases:ro", "./templates/counter:/opt/antithesis/test/v1/main:ro"]
