#!/usr/bin/env bash
# Unpacks systems under test into target/systems, where the system files in exec/examples/ expect them.
# It needs no root, and changes nothing outside that directory.
#
#   exec/ci/install-systems.sh postgresql=14.5      from conda-forge, into postgresql-14.5
#   exec/ci/install-systems.sh trixie/etcd-server   from a Debian release, into trixie, without its
#                                                    dependencies
set -euo pipefail
cd "$(dirname "$0")/../.."
mkdir -p target/systems/.installed
systems=$(realpath target/systems)

from_conda() {
    local installer prefix=$systems/${1/=/-}
    installer=$(command -v micromamba || command -v mamba || command -v conda) ||
        { echo "install-systems.sh: $1 is a conda-forge package; install micromamba" >&2; exit 2; }
    rm -rf "$prefix"
    "$installer" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$1"
}

# RELEASE PACKAGE: runs apt with package lists of its own.
from_debian() (
    keyring=/usr/share/keyrings/debian-archive-keyring.gpg state=$systems/.apt/$1
    [ -e $keyring ] || { echo "install-systems.sh: $1/$2 needs the package debian-archive-keyring" >&2; exit 2; }
    mkdir -p "$state/lists/partial"
    cd "$state"
    echo "deb [signed-by=$keyring] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} $1 main" >sources.list
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$state/sources.list" -o Dir::Etc::SourceParts=/nonexistent
        -o "Dir::State::Lists=$state/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$state"
        -o "APT::Sandbox::User=$(id -un)")
    "${apt[@]}" update
    rm -f ./*.deb
    "${apt[@]}" download "$2"
    dpkg -x ./*.deb "$systems/$1"
)

for package; do
    marker=$systems/.installed/${package/\//-}
    [ ! -e "$marker" ] || continue
    case $package in
    */*) from_debian "${package%/*}" "${package#*/}" ;;
    *=*) from_conda "$package" ;;
    *) echo "install-systems.sh: \`$package\` must be NAME=VERSION or RELEASE/NAME" >&2; exit 2 ;;
    esac
    touch "$marker"
done
