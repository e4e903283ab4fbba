# The image for exec/ci/job.sh, derived from the sim-exec image as a user would.
FROM localhost/gamekeeper-sim-exec:test
COPY exec/examples/counter/counter.sh ./
COPY exec/examples/counter/no-sync.toml system.toml
