# Three servers on one host, for development and tests:
#
#   docker compose -f packaging/compose.yaml up --wait
#   zkcli -server 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183 ls /
name: gamekeeper

x-server: &server
  build: {context: .., dockerfile: packaging/Dockerfile}
  restart: unless-stopped
  environment:
    # Each server takes its id from the line with its host name.
    ZOO_SERVERS: server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181
  healthcheck: {test: [CMD, zkServer.sh, status], interval: 5s, start_period: 30s}

services:
  zk1:
    <<: *server
    hostname: zk1
    ports: ["127.0.0.1:2181:2181"]
    volumes: ["zk1:/data", "zk1-log:/datalog"]
  zk2:
    <<: *server
    hostname: zk2
    ports: ["127.0.0.1:2182:2181"]
    volumes: ["zk2:/data", "zk2-log:/datalog"]
  zk3:
    <<: *server
    hostname: zk3
    ports: ["127.0.0.1:2183:2181"]
    volumes: ["zk3:/data", "zk3-log:/datalog"]

volumes:
  zk1:
  zk2:
  zk3:
  zk1-log:
  zk2-log:
  zk3-log:
