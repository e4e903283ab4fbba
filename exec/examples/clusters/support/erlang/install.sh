#!/bin/bash
# Installs Erlang and RabbitMQ's libraries into exec/examples/clusters/deps/erlang, and compiles the replicas.
# Needs micromamba, apt-get and the package debian-archive-keyring, but not root.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Debian unstable keeps only its latest version. We tested RabbitMQ 4.3.6, with Ra 3.1.10.
../../ci/install-systems.sh erlang=29.0.1 sid/rabbitmq-server
systems=$(realpath ../../../target/systems)

rm -rf deps/erlang
mkdir -p deps/erlang/{ebin,lib}
ln -s "$systems/erlang-29.0.1" deps/erlang/otp
cp -r "$systems"/sid/usr/lib/rabbitmq/lib/*/plugins/{aten,gen_batch_server,ra,seshat}-* deps/erlang/lib
deps/erlang/otp/bin/erlc -Werror -o deps/erlang/ebin support/erlang/*.erl
ls deps/erlang/lib
