#!/usr/bin/env bash
# Installs prebuilt binaries of mdBook, lychee, actionlint, ShellCheck (which actionlint calls),
# cargo-deny and Helm from conda-forge into target/tools/bin. Needs micromamba, mamba or conda,
# unless all of these tools are already on PATH. Also installs Ruff from PyPI into target/ruff/bin.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$(ci/steps/cargo-output.sh target)
prefix=$(realpath -m "$target/tools")
packages=(mdbook=0.5.2 lychee=0.23.0 actionlint=1.7.12 shellcheck=0.11.0 cargo-deny=0.19.0 kubernetes-helm=4.2.0)
binaries=(mdbook lychee actionlint shellcheck cargo-deny helm)

# Ruff's package on conda-forge would put another Python on the callers' PATH.
ci/steps/install-python.sh "$target/ruff" ruff==0.17.9

if [ -e "$prefix/packages" ]; then
    [ "$(cat "$prefix/packages")" != "${packages[*]}" ] || exit 0
elif hash "${binaries[@]}" 2>/dev/null; then
    exit 0
fi
installer=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "install-tools.sh: micromamba not found; install it, or put these on PATH: ${packages[*]}" >&2
    exit 2
}
rm -rf "$prefix"
mkdir -p "$(dirname "$prefix")"
"$installer" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}"
echo "${packages[*]}" >"$prefix/packages"
