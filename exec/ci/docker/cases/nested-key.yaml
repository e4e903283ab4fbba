# A key belongs to its service's user, although another service can write its directory.
x-sim: { check: check }
services:
  app: { image: toolbox, volumes: [".:/app"] }
  check:
    image: toolbox
    user: db
    volumes: ["./tls.key:/tls.key:ro"]
    entrypoint: [sh, -exc]
    command:
      - |
        test $$(stat -c %a:%u /tls.key) = 600:70
        grep PRIVATE /tls.key
