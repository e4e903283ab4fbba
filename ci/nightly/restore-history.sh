#!/usr/bin/env bash
# Adds the history in this branch's latest artifact `report` to runs/nightly-history, because GitHub
# may have evicted the cache, or kept only an older one. Fails if GitHub does not respond.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The pull request of a fork can have the same branch name.
# shellcheck disable=SC2016 # The variable is jq's.
select='.artifacts[] | select(.expired | not) | .id as $id | .workflow_run
    | select(.head_branch == env.GITHUB_REF_NAME and .head_repository_id == .repository_id) | "\($id) \(.id)"'
runs=$(gh api --paginate "repos/$GITHUB_REPOSITORY/actions/artifacts?name=report" --jq "$select" | sort -rn | cut -d ' ' -f 2)
for run in $runs; do
    gh run download "$run" --name report --dir "$work/$run"
    # A report job that has crashed may have left no history.
    if [ -d "$work/$run/history" ]; then
        mkdir -p runs/nightly-history
        tar -cC "$work/$run/history" . | tar -xC runs/nightly-history --skip-old-files
        break
    fi
done
