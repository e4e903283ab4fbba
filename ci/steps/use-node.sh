# shellcheck shell=bash
# Source this file to have `node` and `npm` of Node.js 26 or later on PATH. Debian's are older, so
# if PATH has none, it installs them from conda-forge into target/systems, which needs micromamba.
use_node() {
    local version=26.10.0 root
    if node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null && command -v npm >/dev/null; then
        return
    fi
    root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
    "$root/exec/ci/install-systems.sh" nodejs=$version >&2 || {
        echo "${0##*/}: Node.js 26 or later is required; put its \`node\` and \`npm\` on PATH" >&2
        exit 2
    }
    # The package's own bin/ has further programs, such as openssl, which must not replace the host's.
    mkdir -p "$root/target/systems/node"
    ln -sf "../nodejs-$version/bin/"{node,npm} "$root/target/systems/node"
    export PATH=$root/target/systems/node:$PATH
}
use_node
