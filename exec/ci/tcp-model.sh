#!/usr/bin/env bash
# The differential test of TCP: generated sequences of socket calls and faults must have the same
# results in two network namespaces and in sim-exec. Needs root.
#
#   exec/ci/tcp-model.sh [ROUNDS [FIRST [OPTION…]]]    default: 16 rounds of 100 sequences, from seed 0
#
#   --report         list the differences without failing
#   --record FILE    write the native results for the unit test (exec/linux/tests/tcp/linux.txt)
#
#   SIM=PATH    use this sim-exec (default: build one)
#   KEEP=DIR    keep the observations and runs here (default: target/tcp-model)
set -euo pipefail
cd "$(dirname "$0")/../.."
keep=${KEEP:-$(ci/steps/cargo-output.sh target)/tcp-model}
ci/steps/install-packages.sh python3 iproute2 nftables
sim=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
exec python3 -B exec/ci/tcp/compare.py --sim "$sim" --out "$keep" --rounds "${1:-16}" --first "${2:-0}" "${@:3}"
