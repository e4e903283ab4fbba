# shellcheck shell=bash disable=SC2154 # servers.sh sets `steps`, and sources this file
command -v npm >/dev/null || "$steps/install-packages.sh" npm
mkdir root
tar -xf "$(npm pack --silent @oven/bun-linux-x64@1.3.14)" -C root --strip-components 1
