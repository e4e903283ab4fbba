#!/usr/bin/env bash
# Installs any missing dependencies of ci/simulator/browser.sh. Needs root and apt-get only if Chromium is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
version=1.66.1
command -v chromium >/dev/null || ci/steps/install-packages.sh chromium
source ci/steps/use-node.sh
tools=$(ci/steps/cargo-output.sh target)/browser
if [ "$(node "$tools/node_modules/playwright-core/cli.js" --version 2>/dev/null)" != "Version $version" ]; then
    rm -rf "$tools/node_modules"
    npm install -s --no-audit --no-fund --no-save --prefix "$tools" playwright-core@$version
fi
