# A mounted file has its real mode.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    volumes: ["./tls.crt:/tls.crt:ro"]
    entrypoint: [sh, -exc]
    command:
      - |
        test $$(stat -c %a /tls.crt) = 640
