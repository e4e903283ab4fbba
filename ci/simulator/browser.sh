#!/usr/bin/env bash
# Tests the HTML pages of runs and sweeps in Chromium, with real clicks, keys and touches.
#
#   ci/simulator/browser.sh         all tests in ci/simulator/page
#   ci/simulator/browser.sh small   only small.test.mjs
#
# Runs the simulator $BINARY (default: a new build).
set -euo pipefail
cd "$(dirname "$0")/../.."
ci/simulator/install-browser.sh
source ci/steps/use-node.sh
BINARY=${BINARY:-$(ci/steps/build.sh)/sim}
CHROMIUM=$(command -v chromium)
NODE_PATH=$(ci/steps/cargo-output.sh target)/browser/node_modules
export BINARY CHROMIUM NODE_PATH
node --test --test-concurrency=1 --test-reporter=spec "ci/simulator/page/${1:-*}.test.mjs"
