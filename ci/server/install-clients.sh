#!/usr/bin/env bash
# Installs any missing dependencies of ci/server/clients.sh. Takes two minutes the first time.
#
# Needs python3, cargo, and packages from PyPI, npm and crates.io; root and apt-get only if a Debian package is
# missing, and micromamba only if Node.js 26 is.
set -eu
cd "$(dirname "$0")/../.."
target=$(ci/steps/cargo-output.sh target)

missing=()
[ -x /usr/lib/zookeeper/bin/cli_mt ] || missing+=(zookeeper-bin)
[ -e /usr/share/java/zookeeper.jar ] || missing+=(libzookeeper-java)
[ -e /usr/share/java/curator-recipes.jar ] || missing+=(libcurator-recipes-java)
[ -x /usr/bin/javac ] || missing+=(default-jdk-headless)
[ -x /usr/bin/openssl ] || missing+=(openssl)
[ -x /usr/bin/strace ] || missing+=(strace)
[ -x /usr/bin/go ] || missing+=(golang-go)
[ -f /usr/share/gocode/src/github.com/samuel/go-zookeeper/zk/conn.go ] || missing+=(golang-github-samuel-go-zookeeper-dev)
[ ${#missing[@]} = 0 ] || { apt-get -q update; apt-get -qy --no-install-recommends install "${missing[@]}"; } > /dev/null
pip=(ci/steps/install-python.sh "$target/clients")
# kazoo's tests need X509Extension, which pyOpenSSL 26.2 has removed.
"${pip[@]}" kazoo==2.11.0 pure-sasl==0.6.2 pytest==9.2.0 pytest-timeout==2.4.0 pytest-xdist==3.9.0 \
  gevent==26.9.0 eventlet==0.41.4 objgraph==3.7.0 pyopenssl==26.1.0 \
  javaobj-py3==0.6.1 pyasn1-modules==0.4.2 pycryptodomex==3.24.2 pyyaml==6.0.5
"${pip[@]}" --no-deps pyjks==20.0.0 # its dependency twofish needs a C compiler and is not used
source ci/steps/use-node.sh
if [ ! -f "$target/clients/node_modules/node-zookeeper-client/index.js" ]; then
  rm -rf "$target/clients/node_modules"
  npm install -s --no-audit --no-fund --prefix "$target/clients" node-zookeeper-client@1.1.3
fi
GOPATH=/usr/share/gocode GO111MODULE=off go build -o "$target/clients/session-go" ci/e2e/session.go
session=$(ci/steps/cargo-output.sh executable build -q --locked --manifest-path ci/e2e/rust/Cargo.toml --target-dir "$target/clients/rust")
# ci/e2e/test_other_clients.py expects this path, even if `build.target` is set.
[ "$session" -ef "$target/clients/rust/debug/session" ] || install -D "$session" "$target/clients/rust/debug/session"
