#!/usr/bin/env bash
# ci/steps/install-python.sh DIR PIP_ARGUMENT…: installs packages from PyPI into the virtual environment DIR,
# and creates that if necessary. Other files in DIR are kept.
set -euo pipefail
venv=$1
if [ ! -x "$venv/bin/pip" ]; then
    python3 -c 'import ensurepip' 2>/dev/null || "$(dirname "$0")/install-packages.sh" python3-venv
    # GitHub's cache keeps the directories of packages without their files, and Python would import those.
    rm -rf "${venv:?}"/lib/python*/site-packages
    python3 -m venv "$venv"
fi
"$venv/bin/pip" install -q --disable-pip-version-check "${@:2}"
