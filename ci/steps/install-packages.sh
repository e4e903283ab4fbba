#!/usr/bin/env bash
# ci/steps/install-packages.sh PACKAGE…: installs the Debian packages that are missing.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive
missing=()
for package; do
    [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
done
[ ${#missing[@]} = 0 ] ||
    { apt-get -q update && apt-get -qy --no-install-recommends install "${missing[@]}"; } >/dev/null ||
    { echo "install-packages.sh: failed to install ${missing[*]}, which needs root and apt-get" >&2; exit 2; }
