#!/usr/bin/env bash
# Runs the Compose files in docker/cases in a real Docker engine and in the simulator, which loads
# its images from that engine. The service `check` of each case must succeed in both, unless
# docker/differences.txt lists the case. Needs root.
#
#   exec/ci/docker.sh [CASE...]     default: all
#
#   SIM=PATH         use this binary instead of a release build of `sim-exec`
#   STORES=NAMES     use these image stores (default: "classic containerd")
#
# Exit code: 0 if all results are as expected, 1 otherwise, and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/../.."

usage() { echo "usage: exec/ci/docker.sh [CASE...], as root; see exec/ci/docker/cases" >&2; exit 2; }

[ $EUID = 0 ] || usage
for name; do
    [ -e "exec/ci/docker/cases/$name.yaml" ] || usage
done
ci/steps/install-packages.sh busybox-static openssl
SIM=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
SIM=$(realpath "$SIM")
export SIM
code=0
for store in ${STORES:-classic containerd}; do
    echo "image store: $store"
    exec/ci/docker/with-engine.sh "$store" exec/ci/docker/compare.sh "$@" || code=1
done
exit $code
