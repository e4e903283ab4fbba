#!/bin/sh
# Demotes or removes one server after another over TLS, and makes it a voter again, until the faults
# have ended. A request may fail or lose its response, so the last step is repeated until it succeeds.

reconfig() {
    printf 'addauth digest super:test\nreconfig %s\n' "$*" |
        ./zkcli -server s1:2281,s2:2281,s3:2281 -timeout 3000 -client-configuration client.cfg >/dev/null
}

end=$(($(date +%s) + SIM_FAULTS_END_MS / 1000))
round=0
while [ "$(date +%s)" -lt "$end" ]; do
    id=$((round % 3 + 1))
    if [ $((round % 2)) = 0 ]; then
        reconfig -remove $id
    else
        reconfig -add "$id=s$id:2888:3888:observer;2181"
    fi
    sleep 1
    until reconfig -members "$MEMBERS"; do sleep 1; done
    sleep 1
    round=$((round + 1))
done
