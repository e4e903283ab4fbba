# A key stays private, and an entry point that drops its privileges can read it.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    volumes: ["./tls.key:/tls.key:ro"]
    secrets: [key]
    entrypoint: [sh, -exc]
    command:
      - |
        for key in /tls.key /run/secrets/key; do
          test $$(stat -c %a $$key) = 600
          su db -c "grep PRIVATE $$key"
        done
secrets:
  key: { file: ./tls.key }
