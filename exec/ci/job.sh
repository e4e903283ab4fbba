#!/usr/bin/env bash
# Runs exec/packaging/sweep.yml on the cluster that kubectl is configured for, and deletes one of
# the four pods after it has found a violation. Every seed must be in the results exactly once.
#
#   exec/ci/job.sh DIR     copy the results and the report to DIR
#
# The cluster must have one node, and the image localhost/counter:test of exec/ci/counter.Dockerfile.
set -euo pipefail
out=$(realpath -m "${1:?usage: exec/ci/job.sh DIR}")
cd "$(dirname "$0")/../.."
seeds=${SEEDS:-200}
namespace=sweep-$RANDOM

kubectl() { command kubectl --namespace "$namespace" "$@"; }
fail() {
    kubectl get pods >&2
    kubectl logs --prefix -l job-name=sweep >&2 || true
    echo "job.sh: $*" >&2
    exit 1
}

# STEP: applies a step of the manifest, scaled down to one node. The default storage class of kind
# has no ReadWriteMany volumes, so ACCESS_MODE can replace that mode.
apply() {
    sed -e 's|my-system:1|localhost/counter:test|' -e "s/0\.\.1000/0..$seeds/" \
        -e 's/cpu: "1", memory: 2Gi/cpu: 100m, memory: 128Mi/' -e "s/ReadWriteMany/${ACCESS_MODE:-&}/" \
        exec/packaging/sweep.yml | kubectl apply -f - -l "step=$1"
}

kubectl create namespace "$namespace"
trap 'kubectl delete namespace "$namespace" --wait=false' EXIT
apply sweep

results=results/results-1-of-4.jsonl
until
    pod=$(kubectl get pods -l batch.kubernetes.io/job-completion-index=1 -o name)
    before=$(kubectl exec "$pod" -- cat /sweep/$results 2>/dev/null) && [[ $before == *'"invalid"'* ]]
do
    [ $SECONDS -lt 600 ] || fail "shard 1 has found no violation"
    sleep 1
done
kubectl delete "$pod"

kubectl wait --for=condition=Complete --timeout=30m job/sweep || fail "the Job did not complete"
kubectl get pods
[ "$(kubectl get job/sweep -o 'jsonpath={.status.succeeded} {.status.failed}')" = "4 1" ] ||
    fail "expected four pods to succeed, and only the deleted pod to fail"

apply report
kubectl wait --for=condition=Ready --timeout=10m pod/sweep-report
kubectl cp sweep-report:/sweep "$out"
cat "$out/report/summary.txt"
[[ $(<"$out/$results") == "$before"* ]] || fail "the results of the deleted pod were not kept"
diff <(seq 0 $((seeds - 1))) <(jq '.seed // empty' "$out"/results/results-*.jsonl | sort -n) ||
    fail "seeds are missing (<) or repeated (>)"
grep -q "^runs  *$seeds:" "$out/report/summary.txt" || fail "the summary does not count $seeds runs"
grep -q '<failure' "$out/report/junit.xml" || fail "junit.xml lacks the violation"
grep -qF failure-1.html "$out/report/index.html" || fail "index.html lacks the violation"
echo "each of $seeds seeds ran once; shard 1 was interrupted after $(grep -c '"seed"' <<<"$before") or more"
