#!/usr/bin/env bash
# Mutates `core`, and reports which mutants the tests and generated seeds kill (docs/sim/mutants.md).
#
#   ci/random-mutants.sh --draw 7                run the 60 mutants of draw 7; repeat the command to resume
#   ci/random-mutants.sh core/src/service/auth   mutate every place in these files or directories
#   ci/random-mutants.sh --diff origin/main      mutate every place in the lines that you have changed
#   ci/random-mutants.sh --help                  list the options
#   ci/random-mutants.sh --test                  test the tool itself (takes seconds)
set -euo pipefail
tool=$(dirname "$0")/random-mutants
venv=$("$(dirname "$0")/steps/cargo-output.sh" target)/random-mutants-venv
"$(dirname "$0")/steps/install-python.sh" "$venv" tree-sitter==0.27.0 tree-sitter-rust==0.24.2
if [ "$*" = --test ]; then
    exec "$venv/bin/python" -B -m unittest discover -s "$tool"
fi
exec "$venv/bin/python" -B -u "$tool/main.py" "$@"
