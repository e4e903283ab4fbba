#!/bin/sh
# Installs Garage into ./deps, next to this script, without root. Needs micromamba.
set -eu
cd "$(dirname "$0")"
micromamba create --quiet --yes --prefix "$PWD/deps/garage" --override-channels --channel conda-forge garage=2.2.0
