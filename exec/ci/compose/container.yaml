# Expected: valid, and `probe` prints no line with FAILED.
x-sim:
  clients: [probe]
  services: {probe: {wait: true}}
services:
  counter:
    image: case-musl
    command: sh -c 'sleep 3; exec counter sync'
    healthcheck: {test: nc 127.0.0.1 7000, interval: 1s, retries: 10}
    networks: {net: {ipv4_address: 10.20.20.2, aliases: [tally]}}
  init:
    image: case-musl
    command: sh -c 'nslookup counter >/out/dns; echo secret >/out/token'
    depends_on: [counter]
    volumes: ["shared:/out"]
    networks: [net]
  probe:
    image: case-debian
    hostname: c1
    entrypoint: /cases/probe
    volumes: ["shared:/shared", "./bin:/cases:ro", "../containers/probe.sh:/probe.sh:ro"]
    secrets: [password]
    networks: {net: {ipv4_address: 10.20.20.3}}
    depends_on:
      init: {condition: service_completed_successfully}
      counter: {condition: service_healthy}
volumes: {shared: {}}
secrets: {password: {environment: PASSWORD}}
networks: {net: {ipam: {config: [{subnet: 10.20.20.0/24, ip_range: 10.20.20.128/25}]}}}
