# A job on which no service depends runs exactly once.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  seed:
    image: toolbox
    command: sh -c "echo seeded >>/data/log"
    volumes: ["data:/data"]
  check:
    image: toolbox
    volumes: ["data:/data:ro"]
    entrypoint: [sh, -exc]
    command:
      - |
        until test -s /data/log; do sleep 1; done
        sleep 2
        test "$$(cat /data/log)" = seeded
volumes:
  data:
