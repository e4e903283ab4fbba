#!/usr/bin/env bash
# Packages gamekeeper-linearizability and gamekeeper-output as for crates.io. Then tests and installs
# the former outside the repository, where neither the workspace nor its `--cfg madsim` applies.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CARGO_TARGET_DIR=$work/target
export CARGO_INCREMENTAL=0
export CARGO_PROFILE_DEV_DEBUG=false

cmp LICENSE harness/linearizability/LICENSE
cmp LICENSE support/output/LICENSE
cargo package --quiet --locked --allow-dirty --no-verify -p gamekeeper-output -p gamekeeper-linearizability
cd "$work"
for crate in target/package/*.crate; do tar -xzf "$crate"; done
# The registry may not have this version of gamekeeper-output yet.
mkdir .cargo
echo "patch.crates-io.gamekeeper-output.path = '$(echo gamekeeper-output-*)'" >.cargo/config.toml
cd gamekeeper-linearizability-*
cargo update --quiet gamekeeper-output
cargo install --quiet --locked --debug --path . --root "$work"
"$work/bin/histcheck" --version
cargo build --quiet --locked --no-default-features
cargo test --quiet --locked --config profile.test.package.gamekeeper-linearizability.opt-level=1 -- --include-ignored
