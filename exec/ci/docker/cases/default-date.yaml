# A new certificate is valid.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    volumes: ["./tls.crt:/tls.crt:ro"]
    entrypoint: [sh, -exc]
    command:
      - |
        openssl verify -CAfile /tls.crt /tls.crt
