# Keys that public files often have, and that a program does not need.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    tty: true
    stdin_open: true
    ipc: host
    dns_search: .
    cap_drop: [NET_RAW]
    cap_add: [CHOWN]
    security_opt: ["seccomp=unconfined"]
    deploy: { mode: replicated }
    extra_hosts: ["outside:host-gateway"]
    volumes: ["existing:/data"]
    entrypoint: [sh, -exc]
    command:
      - |
        grep "172.17.0.1.*outside" /etc/hosts
        if nc -w 2 outside 81 </dev/null; then exit 1; fi
        touch /data/new
volumes:
  existing: { external: true }
