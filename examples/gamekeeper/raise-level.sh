#!/bin/sh
# Waits until every server has been upgraded for the last time, and then raises the feature level.

# SERVER PATH [OPTION…]
ask() {
    url=http://$1:8080$2
    shift 2
    curl --silent --fail --max-time 1 "$@" "$url"
}

sleep 9
for server in s1 s2 s3; do
    until metrics=$(ask $server /metrics); do sleep 0.5; done
done
level=$(echo "$metrics" | sed -n 's/^feature_level_max //p')
while :; do
    for server in s1 s2 s3; do
        ask $server "/commands/raise_feature_level?level=$level" -X POST -H 'Authorization: digest super:test' && exit
    done
    sleep 0.5
done
