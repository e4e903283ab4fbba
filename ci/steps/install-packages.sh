#!/usr/bin/env bash
# ci/steps/install-packages.sh PACKAGE…: installs the Debian packages that are missing.
set -euo pipefail
apt=(env DEBIAN_FRONTEND=noninteractive apt-get -q)
# On a GitHub runner, a job without a container has passwordless sudo instead of root.
[[ $EUID = 0 || -z ${GITHUB_ACTIONS:-} ]] || apt=(sudo -n "${apt[@]}")
missing=()
for package; do
    [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
done
[ ${#missing[@]} = 0 ] ||
    { "${apt[@]}" update && "${apt[@]}" -y --no-install-recommends install "${missing[@]}"; } >/dev/null ||
    { echo "install-packages.sh: failed to install ${missing[*]}, which needs root and apt-get" >&2; exit 2; }
