# The image for ci/packages/job.sh, derived from the harness image as a user would.
FROM localhost/gamekeeper-harness:test
COPY examples/counter/counter.sh ./
COPY examples/counter/no-sync.toml system.toml
