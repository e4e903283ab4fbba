#!/usr/bin/env bash
# Installs sim-exec, sweeps and merges. action.yml passes its inputs as variables.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../../..")
sim_ci=$repository/exec/packaging/sim-ci
out=$RUNNER_TEMP/gamekeeper/$NAME
upload=$RUNNER_TEMP/gamekeeper-upload

fail() {
  echo "::error::$*"
  exit 2
}

# Downloads the release that has this action's version, and sets SIM.
install_release() {
  local version package file
  version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$repository/Cargo.toml")
  package=gamekeeper-sim-exec-$version-linux-x86_64
  for file in "$package.tar.gz" SHA256SUMS; do
    curl --fail --silent --show-error --location --retry 3 -o "$RUNNER_TEMP/$file" "$RELEASES/v$version/$file" ||
      fail "cannot download $RELEASES/v$version/$file: use the tag of a published release, or set \`binary\`"
  done
  (cd "$RUNNER_TEMP" && grep -F "$package.tar.gz" SHA256SUMS | sha256sum --check --quiet) ||
    fail "$package.tar.gz does not have the release's checksum: run the job again"
  tar -C "$RUNNER_TEMP" -xzf "$RUNNER_TEMP/$package.tar.gz"
  export SIM=$RUNNER_TEMP/$package/bin/sim-exec
}

# Copies the output to the directory that action.yml uploads, without the resolved projects of Compose
# files, which may hold passwords.
stage_upload() {
  local part
  mkdir -p "$upload"
  for part in results report; do
    if [ -d "$out/$part" ]; then
      (cd "$out" && tar -c --exclude compose.json "$part") | (cd "$upload" && tar -x)
    fi
  done
}

case $MODE in
  all | merge)
    [ "$SHARD" = 0/1 ] || fail "\`shard: $SHARD\` needs \`mode: shard\`"
    artifact=$NAME
    ;;
  shard) artifact=$NAME-shard-${SHARD%/*} ;;
  *) fail "unknown mode \`$MODE\`: expected all, shard or merge" ;;
esac
[ -n "$SIM" ] || install_release
# An earlier sweep of this job has uploaded its files already.
rm -rf "$upload"
trap stage_upload EXIT
echo "artifact=$artifact" >> "$GITHUB_OUTPUT"

if [ "$MODE" != merge ]; then
  read -ra extra_flags <<< "${FLAGS//$'\n'/ }"
  "$sim_ci" sweep --system "$SYSTEM" --seeds "$SEEDS" --shard "$SHARD" --jobs "$JOBS" --out "$out/results" "${extra_flags[@]}"
fi
if [ "$MODE" != shard ]; then
  "$sim_ci" merge "$out/results" "$out/report"
fi
