# A health check finds its server in the table of sockets.
x-sim: { check: check }
services:
  web:
    image: toolbox
    command: httpd -f -p 8080 -h /etc
    healthcheck: { test: "netstat -tln | grep ':8080 .*LISTEN'", interval: 1s }
  check:
    image: toolbox
    depends_on:
      web: { condition: service_healthy }
    entrypoint: [sh, -exc]
    command:
      - |
        wget -O - http://web:8080/passwd
