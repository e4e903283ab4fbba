# A new certificate is valid with `start_time: today`.
x-sim: { check: check, start_time: today }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    volumes: ["./tls.crt:/tls.crt:ro"]
    entrypoint: [sh, -exc]
    command:
      - |
        openssl verify -CAfile /tls.crt /tls.crt
