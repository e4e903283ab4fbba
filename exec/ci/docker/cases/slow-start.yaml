# `start_period` allows a first start that exceeds the simulator's default limit.
x-sim: { check: check }
services:
  web:
    image: toolbox
    command: sh -c "sleep 62 && exec httpd -f -p 8080 -h /etc"
    healthcheck: { test: "wget -O - http://127.0.0.1:8080/passwd", interval: 8s, start_period: 90s }
  check:
    image: toolbox
    depends_on:
      web: { condition: service_healthy }
    entrypoint: [sh, -exc]
    command:
      - |
        wget -O - http://web:8080/passwd
