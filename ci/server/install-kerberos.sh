#!/usr/bin/env bash
# Installs any missing dependencies of ci/e2e/test_kerberos.py: MIT Kerberos, Apache ZooKeeper, the
# Kerberos modules for kazoo, and ZooKeeper's C client. Debian builds that client without SASL, so
# this script compiles it from Debian's source package.
#
# Needs Debian, python3 and packages from PyPI; root only if a Debian package is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
clients=$(ci/steps/cargo-output.sh target)/clients
program=$PWD/ci/e2e/kerberos/identity.c

ci/steps/install-packages.sh krb5-kdc krb5-admin-server krb5-user libkrb5-dev libsasl2-dev libsasl2-modules-gssapi-mit \
  default-jdk-headless libzookeeper-java gcc python3-dev
ci/steps/install-python.sh "$clients" pure-sasl==0.6.2 kerberos==1.3.1

[ ! "$clients/identity-c" -nt "$program" ] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# A private copy of apt's state with source entries, which leaves the system's configuration alone.
mkdir -p lists/partial parts
sed -n 's/^deb /deb-src /p' /etc/apt/sources.list > parts/debian.list 2> /dev/null || true
sed 's/^Types:.*/Types: deb-src/' /etc/apt/sources.list.d/debian.sources > parts/debian.sources 2> /dev/null || true
apt=(apt-get -qq -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$work/parts"
  -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
"${apt[@]}" source --download-only zookeeper > /dev/null
tar -xf zookeeper_*.orig.tar.?z --strip-components=1 --wildcards '*/zookeeper-client-c/*' '*/zookeeper.jute'

c=zookeeper-client/zookeeper-client-c
java -cp /usr/share/java/zookeeper-jute.jar org.apache.jute.compiler.generated.Rcc -l c \
  zookeeper-jute/src/main/resources/zookeeper.jute > /dev/null
# Linux has every feature that the client's build system tests for.
sed 's/#cmakedefine/#define/' $c/cmake_config.h.in > config.h
gcc -w -D_GNU_SOURCE -DTHREADED -DHAVE_CYRUS_SASL_H -I. -I$c/include -o "$clients/identity-c" "$program" zookeeper.jute.c \
  $c/src/{addrvec,mt_adaptor,recordio,zk_hashtable,zk_log,zk_sasl,zookeeper}.c $c/src/hashtable/*.c -lsasl2 -lpthread -lm
