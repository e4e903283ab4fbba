# Expected: valid or the known finding, also with NO_HEALTH_CHECK=true.
# PostgreSQL is initialised at its first start.
x-sim:
  check: check
  # ../containers/empty-lock-file.sh reproduces this without the simulator.
  known: [{name: empty lock file, pattern: 'server (crashed|cannot start).*lock file "[^"]*" is empty'}]
services:
  db:
    image: case-postgres
    environment: {POSTGRES_DB: app}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -U, postgres]
      disable: ${NO_HEALTH_CHECK:-false}
  # Needs both the database and the rule for other hosts.
  check:
    image: case-postgres
    entrypoint: [sh, -c, "until psql -h db -U postgres app -c 'create table numbers (n int)'; do sleep 5; done"]
volumes: {data: {}}
