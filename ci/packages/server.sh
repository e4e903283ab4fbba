#!/usr/bin/env bash
# Installs a release of the server on this host, uses it under systemd, and disables the service again.
# Needs root. The user, the configuration and the data remain, so use a disposable host.
#
#   ci/packages/server.sh FILE     FILE is the Debian package or the archive
set -euo pipefail
artifact=$(realpath "${1:?usage: ci/packages/server.sh FILE}")
# shellcheck source=ci/packages/expect.sh
source "$(dirname "$0")/expect.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
znode=/installed-$RANDOM

if [[ $artifact == *.deb ]]; then
    dpkg --install "$artifact"
else
    tar -C "$work" --strip-components=1 -xzf "$artifact"
    "$work/install.sh"
fi

gamekeeper check /etc/gamekeeper/zoo.cfg
systemctl enable --now gamekeeper
expect 0 Created zkcli -server localhost:2181 create $znode durable
systemctl reload gamekeeper
gamekeeper status /etc/gamekeeper/zoo.cfg
systemctl restart gamekeeper
expect 0 durable zkcli -server localhost:2181 get $znode

if [[ $artifact == *.deb ]]; then
    dpkg --remove gamekeeper
else
    systemctl disable --now gamekeeper
fi
expect 0 =inactive systemctl show --property ActiveState gamekeeper
expect 0 '' grep -r $znode /var/lib/gamekeeper
