# The image for exec/ci/job.sh, derived from the harness image as a user would.
FROM localhost/gamekeeper-harness:test
COPY exec/examples/counter/counter.sh ./
COPY exec/examples/counter/no-sync.toml system.toml
