#!/usr/bin/env bash
# Fails if a dev-dependency enables a feature in a dependency of `sim`. `cargo test --workspace` would
# then compile that crate and all its users again, instead of reusing the build of `cargo run --bin sim`.
set -euo pipefail
cd "$(dirname "$0")/../.."

list_crates() { cargo tree --locked --color never --prefix none "$@" | sed 's/ (\*)$//' | sort -u; }

of_sim=$(list_crates -p gamekeeper-sim --edges no-dev --format '<{p}>')
for_run=$(list_crates --workspace --edges no-dev --format '<{p}> {f}' | grep -F "$of_sim")
for_tests=$(list_crates --workspace --format '<{p}> {f}')
if grep -vxFf <(echo "$for_tests") <<<"$for_run"; then
    echo "shared-build.sh: the tests add features to the crates above; \`cargo tree --workspace -e features -i CRATE\` shows why." >&2
    echo "Enable those features in Cargo.toml, or keep an older dev-dependency, as in \`cargo update half --precise 2.6.0\`." >&2
    exit 1
fi
