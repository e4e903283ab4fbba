# An external volume has the files of earlier containers.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    volumes: ["existing:/data"]
    entrypoint: [sh, -exc]
    command:
      - |
        ls /data/earlier
volumes:
  existing: { external: true }
