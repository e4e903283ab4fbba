#!/bin/sh
# Installs the stores into ./deps, next to this script. Needs pip 22.3 or later, and micromamba for git.
# SQLite is the one that /usr/bin/python3 uses.
set -eu
cd "$(dirname "$0")"

python3 -m pip --python /usr/bin/python3 install --quiet --upgrade --no-compile --target deps/python \
    duckdb==2.0.1 lmdb==3.0.0 rocksdict==0.3.29 tantivy==0.27.0 zodb==6.4
# Without bytecode, every simulated start would compile each module that it imports.
# With hashes and relative paths, the bytecode is the same in every checkout.
/usr/bin/python3 -m compileall -q -f --invalidation-mode checked-hash deps/python

micromamba create --quiet --yes --prefix "$(realpath deps)/git" --override-channels --channel conda-forge git=2.56.0
