#!/bin/sh
# Usage: record.sh WORKLOADS
# Records a history until the faults have ended, and checks it with zkcheck.
set -e
summary=$(./zkcli record --hosts s1:2181,s2:2181,s3:2181 --service gamekeeper --tick-ms 500 \
    --workload "$1" --clients 1 --seconds $((SIM_FAULTS_END_MS / 1000 + 1)) --out /tmp/history.jsonl)
echo "$summary"
case $summary in
*"not read"*) echo "a server does not serve clients after the faults" && exit 1 ;;
esac
exec ./zkcheck /tmp/history.jsonl
