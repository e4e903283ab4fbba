#!/usr/bin/env bash
# The differential test of the disk models: every state that ext4 shows after a power cut must be
# within the model `ext4`, and every state of XFS within `posix`. Needs root, loop devices and a
# kernel with XFS.
#
#   exec/ci/disk-model.sh [PROGRAMS [FIRST]]    default: 500 programs, from seed 0
#
#   KEEP=DIR    keep the observations here (default: target/disk-model)
#
# After fixing a model, add the observation that it failed to exec/linux/tests/disk/.
set -euo pipefail
cd "$(dirname "$0")/../.."
source ci/steps/test-profile.sh
keep=${KEEP:-$(ci/steps/cargo-output.sh target)/disk-model}
keep=$(realpath -m "$keep")
programs=${1:-500}
first=${2:-0}
mkdir -p "$keep"
ci/steps/install-packages.sh python3 e2fsprogs xfsprogs

# FILE_SYSTEM MODEL
compare() {
    exec/ci/observe-disk.py --file-system "$1" --programs "$programs" --first "$first" >"$keep/$1.jsonl"
    DISK_MODEL=$2 OBSERVATIONS=$keep/$1.jsonl \
        cargo test --quiet --locked -p gamekeeper-linux --lib new_observations -- --ignored --nocapture
}

compare ext4 ext4
compare xfs posix
