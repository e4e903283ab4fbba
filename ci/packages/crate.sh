#!/usr/bin/env bash
# Packages gamekeeper-linearizability as for crates.io. Then tests and installs that package outside
# the repository, where neither the workspace nor its `--cfg madsim` applies.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CARGO_TARGET_DIR=$work/target
export CARGO_INCREMENTAL=0
export CARGO_PROFILE_DEV_DEBUG=false

cmp LICENSE harness/linearizability/LICENSE
cargo package --quiet --locked --allow-dirty --no-verify -p gamekeeper-linearizability
cd "$work"
tar -xzf target/package/*.crate
cd gamekeeper-linearizability-*
cargo install --quiet --locked --debug --path . --root "$work"
"$work/bin/histcheck" --version
cargo build --quiet --locked --no-default-features
cargo test --quiet --locked --config profile.test.package.gamekeeper-linearizability.opt-level=1 -- --include-ignored
