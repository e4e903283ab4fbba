# shellcheck shell=bash disable=SC2154 # servers.sh sets `steps`, and sources this file
# shellcheck source=ci/steps/use-node.sh
source "$steps/use-node.sh"
mkdir root
tar -xf "$(npm pack --silent @oven/bun-linux-x64@1.3.14)" -C root --strip-components 1
