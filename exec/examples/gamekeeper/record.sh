#!/bin/sh
# Usage: record.sh WORKLOADS
# Records a history until the faults have ended, and checks it with zkcheck.
set -e
./zkcli record --hosts s1:2181,s2:2181,s3:2181 --service gamekeeper --tick-ms 500 --low-disk \
    --workload "$1" --clients 1 --seconds $((SIM_FAULTS_END_MS / 1000 + 1)) --out /tmp/history.jsonl
exec ./zkcheck /tmp/history.jsonl
