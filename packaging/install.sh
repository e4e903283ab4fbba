#!/usr/bin/env bash
# Installs the `gamekeeper` and `zkcli` binaries, a configuration file and, on systemd hosts, a
# service. An existing configuration is kept. If you build with `--bins` instead of the two
# packages, `sim`, `sim-exec`, `zkcheck` and `histcheck` are installed too. Usage, as root:
#
#   cargo build --locked --profile dist -p gamekeeper -p gamekeeper-cli
#   packaging/install.sh [DIR]     # DIR: the directory of the binaries (default: target/dist)
#
# The default follows the Cargo configuration of the user who runs this script. Name DIR if another
# user has built with `build.target-dir` or `build.target`.
#
# DESTDIR=ROOT installs below another root and creates no user.
set -eu
here=$(dirname "$(realpath "$0")")
built=${1:-}
[ ! -e "$here/gamekeeper" ] || built=${built:-$here} # A release archive has the binaries beside this script.
built=${built:-$("$here/../ci/steps/cargo-output.sh" profile dist)}
root=${DESTDIR:-}

for binary in gamekeeper zkcli; do
  [ -e "$built/$binary" ] || { echo "$built/$binary not found: build it first, as described at the top of $0" >&2; exit 2; }
done
for binary in gamekeeper zkcli sim sim-exec zkcheck histcheck; do
  [ ! -e "$built/$binary" ] || install -D -m 755 "$built/$binary" "$root/usr/local/bin/$binary"
done
install -d -m 700 "$root/var/lib/gamekeeper"
# zoo.cfg is not world-readable, because it may contain a password hash.
[ -e "$root/etc/gamekeeper/zoo.cfg" ] ||
  install -D -m 640 "$here/zoo.cfg" "$root/etc/gamekeeper/zoo.cfg"
if [ -z "$root" ]; then
  id gamekeeper > /dev/null 2>&1 ||
    useradd --system --home-dir /var/lib/gamekeeper --shell /usr/sbin/nologin gamekeeper
  chown gamekeeper: /var/lib/gamekeeper
  # With reconfigEnabled, the server's user owns the directory, and could link zoo.cfg to any file.
  chgrp -h gamekeeper /etc/gamekeeper/zoo.cfg
fi
if [ -n "$root" ] || [ -d /run/systemd/system ]; then
  install -D -m 644 "$here/gamekeeper.service" "$root/etc/systemd/system/gamekeeper.service"
fi
if [ -z "$root" ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  echo "edit /etc/gamekeeper/zoo.cfg, then: systemctl enable --now gamekeeper"
fi
