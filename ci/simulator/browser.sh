#!/usr/bin/env bash
# Tests the HTML pages of runs and sweeps in Chromium, with real clicks, keys and touches.
#
#   ci/simulator/browser.sh         all tests in ci/simulator/page
#   ci/simulator/browser.sh small   only small.test.mjs
#
# Runs the simulator $BINARY (default: a new build). Needs root and apt-get if Chromium is missing.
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

BINARY=${BINARY:-$(ci/steps/build.sh)/sim}
CHROMIUM=$(command -v chromium)
NODE_PATH=$tools/node_modules
export BINARY CHROMIUM NODE_PATH
node --test --test-concurrency=1 --test-reporter=spec "ci/simulator/page/${1:-*}.test.mjs"
