#!/usr/bin/env bash
# Builds the artifacts of a release, for the host's architecture, in target/artifacts.
#
#   packaging/release.sh            all steps but `train` and those for images
#   packaging/release.sh STEP...    only these steps:
#
#   check       verify that Cargo.toml, the chart, the changelog and $TAG (if set) have one version
#   train       profile instrumented binaries, so that a `build` or `sim-build` in the same command is
#               profile-guided; needs python3 and `rustup component add llvm-tools`
#   build       build static `gamekeeper` and `zkcli` binaries; needs cc and glibc 2.34 or later
#   archive     pack the binaries with the installer
#   deb         build a Debian package; needs dpkg-deb
#   chart       package the Helm chart and the alert rules; needs helm
#   checksums   write SHA256SUMS
#   image       build the image REPOSITORY:VERSION; needs docker, podman or buildah
#   push        push that image
#
# The simulator `sim` has its own artifacts:
#
#   sim          the next three steps
#   sim-build    build `sim`, which links the C library dynamically
#   sim-archive  pack the binary with the scenarios and the documentation; needs perl
#   sim-deb      build a Debian package of the same files
#
# `sim-exec` has its own artifacts, for x86-64. These steps do not compile the server:
#
#   sim-exec          the next three steps
#   sim-exec-build    build `sim-exec` and `histcheck`, which link the C library dynamically
#   sim-exec-archive  pack the binaries with the documentation and the examples; needs perl
#   sim-exec-deb      build a Debian package of the same files
#   sim-exec-image    build the image REPOSITORY-sim-exec:VERSION
#   sim-exec-push     push that image
#
#   PROFILE=release    the Cargo profile (default: dist)
#   LLVM_PROFDATA=FILE the llvm-profdata for `train`, of the LLVM version in `rustc -vV` (default: rustup's)
#   BINARIES=DIR       pack these binaries. Without it, an image compiles its binaries in a container.
#   OUT=DIR            write the artifacts here
#   ENGINE=podman      the program that builds the image (default: docker)
#   REPOSITORY=NAME    the name of the image, which becomes the chart's default (default:
#                      ghcr.io/$GITHUB_REPOSITORY if that variable is set, or else gamekeeper)
#   BASE=IMAGE         the base image, instead of the Dockerfile's
#   MAINTAINER=TEXT    the Maintainer field of the Debian package
set -euo pipefail
umask 022
out=${OUT:+$(realpath -m "$OUT")} prebuilt=${BINARIES:+$(realpath "$BINARIES")}
# shellcheck source=ci/steps/train.sh
source "$(dirname "$0")/../ci/steps/train.sh"
cd "$(dirname "$0")/.."

target=$(ci/steps/cargo-output.sh target)
triple=$(uname -m)-unknown-linux-gnu
profile=${PROFILE:-dist}
# The server is built with --target, which overrides `build.target`.
case $profile in dev | test) profile_directory=debug ;; *) profile_directory=$profile ;; esac
out=${out:-$target/artifacts}
binaries=${prebuilt:-$target/$triple/$profile_directory}
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
repository=${GITHUB_REPOSITORY:+ghcr.io/${GITHUB_REPOSITORY,,}}
repository=${REPOSITORY:-${repository:-gamekeeper}}
export GAMEKEEPER_REVISION=${GAMEKEEPER_REVISION:-$(git rev-parse --short=12 HEAD)}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
PATH=$PATH:$target/tools/bin
profile_flag=
sim_profile_flag=
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
  echo "release.sh: $*" >&2
  exit 1
}

step_check() {
  local key
  for key in version appVersion; do
    grep -qxF "$key: $version" packaging/helm/gamekeeper/Chart.yaml ||
      fail "Cargo.toml has version $version: set the same $key in packaging/helm/gamekeeper/Chart.yaml"
  done
  grep -qE "^## $version( |$)" CHANGELOG.md || fail "CHANGELOG.md has no section for $version"
  [ "${TAG:-v$version}" = "v$version" ] || fail "the tag is $TAG, but Cargo.toml has version $version"
}

server_options=(--profile "$profile" -p gamekeeper -p gamekeeper-cli)
sim_options=(--profile "$profile" -p gamekeeper-sim --bin sim)

# SERVER
run_workloads() {
  local zkbench
  cargo build --locked --release -p gamekeeper-bench
  zkbench=$(ci/steps/cargo-output.sh profile release)/zkbench
  bench/train.py "$1" "$zkbench"
}

has_step() { [[ " ${steps[*]} " == *" $1 "* ]]; }

step_train() {
  if has_step sim || has_step sim-build; then
    train "$target/instrumented-sim" sweep_for_training "${sim_options[@]}"
    sim_profile_flag=$profile_flag profile_flag=
    has_step build || return 0
  fi
  # Not static: instrumentation keeps unused functions, and some need symbol versions that only the shared glibc has.
  train "$target/instrumented" run_workloads "${server_options[@]}" --bin gamekeeper
}

step_build() {
  local server=$target/$triple/$profile_directory/gamekeeper guidance=profile-guided changes
  local flags="'-Ctarget-feature=+crt-static', '-Clink-arg=$target/nss.o'"
  [ -z "$profile_flag" ] || flags+=", '$profile_flag'"
  [ -n "$profile_flag" ] || guidance="not $guidance"
  changes=$(git status --porcelain --untracked-files=no 2> /dev/null || true)
  mkdir -p "$target"
  cc -O2 -fPIC -c packaging/release/nss.c -o "$target/nss.o"
  with_flags "$flags" cargo build "${server_options[@]}"
  # bench/compare.py reports these options if the checksum is that of the binary that it measures.
  echo "$(sha256sum < "$server" | cut -d ' ' -f 1) static, Cargo profile \`$profile\`, $guidance${changes:+, with uncommitted changes}" > "$server.build"
}

check_binaries() {
  local binary
  for binary in "$binaries"/{gamekeeper,zkcli}; do
    [ -x "$binary" ] || fail "$binary not found: run the step \`build\`, or set BINARIES"
    [[ $(readelf --program-headers "$binary") != *INTERP* ]] ||
      fail "$binary is linked dynamically: build it with the step \`build\`"
  done
  [[ $("$binaries/gamekeeper" --version) == *" $version"* ]] || fail "$binaries/gamekeeper is not version $version"
}

# CARGO_ARGUMENT...: prints the licences of these packages and of the crates that are linked into them.
print_licences() {
  local name number licence file
  cat LICENSE
  cargo tree --locked "$@" --edges normal,no-proc-macro --prefix none --format '{p} {l}' |
    grep -v -e '^gamekeeper' -e '(\*)$' -e '^$' | sort -u |
    while read -r name number licence; do
      printf '\n======== %s %s: %s\n\n' "$name" "$number" "$licence"
      for file in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${number#v}"/{LICEN[CS]E,COPYING,NOTICE}*; do
        [ ! -f "$file" ] || cat "$file"
      done
    done
}

print_server_licences() {
  print_licences -p gamekeeper -p gamekeeper-cli
  printf '\n======== GNU C Library: LGPL-2.1-or-later\n\n'
  cat /usr/share/common-licenses/LGPL-2.1
}

# NAME: packs the directory $work/NAME reproducibly.
pack_archive() {
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/$1.tar.gz" "$1"
}

# PACKAGE ROOT: builds a Debian package. Standard input has the remaining fields of its control file.
pack_deb() {
  mkdir -p "$2/DEBIAN"
  cat > "$2/DEBIAN/control" << END
Package: $1
Version: ${version/-/\~}
Architecture: $(dpkg --print-architecture)
Maintainer: ${MAINTAINER:-The Gamekeeper maintainers}
Installed-Size: $(du -sk --apparent-size "$2" | cut -f 1)
Priority: optional
END
  cat >> "$2/DEBIAN/control"
  dpkg-deb --root-owner-group -Zgzip --build "$2" "$out"
}

step_archive() {
  local name=gamekeeper-$version-linux-${triple%%-*}
  check_binaries
  install -D -t "$work/$name" "$binaries"/{gamekeeper,zkcli} packaging/install.sh
  install -m 644 -t "$work/$name" packaging/{zoo.cfg,gamekeeper.service} CHANGELOG.md
  print_server_licences > "$work/$name/LICENSES"
  pack_archive "$name"
}

step_deb() {
  local root=$work/deb
  check_binaries
  install -D -t "$root/usr/bin" "$binaries"/{gamekeeper,zkcli}
  install -D -m 640 -t "$root/etc/gamekeeper" packaging/zoo.cfg
  install -D -m 644 -t "$root/usr/share/doc/gamekeeper" CHANGELOG.md
  install -D -t "$root/DEBIAN" packaging/release/{postinst,prerm}
  install -d "$root/var/lib" "$root/usr/lib/systemd/system"
  install -d -m 700 "$root/var/lib/gamekeeper"
  sed s,/usr/local/bin/,/usr/bin/, packaging/gamekeeper.service > "$root/usr/lib/systemd/system/gamekeeper.service"
  print_server_licences > "$root/usr/share/doc/gamekeeper/copyright"
  echo /etc/gamekeeper/zoo.cfg > "$root/DEBIAN/conffiles"
  pack_deb gamekeeper "$root" << END
Depends: passwd
Section: database
Description: ZooKeeper-compatible coordination server
 Gamekeeper serves existing ZooKeeper clients, reads zoo.cfg, and imports
 ZooKeeper's data. This package contains the server and the shell zkcli.
END
}

step_chart() {
  local runbooks=${GITHUB_REPOSITORY:+https://github.com/$GITHUB_REPOSITORY/blob/v$version/}docs/operating/runbooks.md
  cp -rL packaging/helm/gamekeeper "$work/chart"
  sed -i -e "s|^  repository: .*|  repository: $repository|" -e "s|^  runbookUrl: .*|  runbookUrl: $runbooks|" "$work/chart/values.yaml"
  helm template "$work/chart" | grep -F "image: \"$repository:$version\"" > /dev/null ||
    fail "the chart's default image is not $repository:$version"
  helm package "$work/chart" --destination "$out"
  sed "s|docs/operating/runbooks.md|$runbooks|" packaging/monitoring/alerts.yml > "$out/gamekeeper-alerts.yml"
}

step_checksums() { (cd "$out" && sha256sum gamekeeper* > SHA256SUMS && cat SHA256SUMS); }

# DOCKERFILE NAME
build_image() {
  # Buildah's default format has no health check.
  BUILDAH_FORMAT=docker "${ENGINE:-docker}" build -f "$1" -t "$2:$version" \
    --build-arg "REVISION=$GAMEKEEPER_REVISION" ${BASE:+--build-arg "BASE=$BASE"} ${prebuilt:+--build-context "binaries=$prebuilt"} .
}

step_image() { build_image packaging/Dockerfile "$repository"; }

step_push() { "${ENGINE:-docker}" push "$repository:$version"; }

# BUILD_STEP DIRECTORY BINARY...
install_binaries() {
  local binary
  for binary in "${@:3}"; do
    [ -x "$binary" ] || fail "$binary not found: run the step \`$1\`, or set BINARIES"
    [[ $("$binary" --version) == *" $version"* ]] || fail "$binary is not version $version"
    install -D -t "$2" "$binary"
  done
}

# DIRECTORY PATH...: copies the files of the repository that are below these paths.
install_tracked() {
  local file
  git ls-files "${@:2}" |
    while read -r file; do
      install -D -m "$([ -x "$file" ] && echo 755 || echo 644)" "$file" "$1/$file"
    done
}

# DIRECTORY README: copies the book. The files to which it may link must be in the directory already.
install_documents() {
  install -D -m 644 -t "$1" "$2" CHANGELOG.md
  install_tracked "$1" docs
  # Replace each link to a file that is not shipped with the link's text. Code spans contain no links.
  find "$1" -name '*.md' -exec perl -0777 -pi -e '
    my $dir = $ARGV =~ s|[^/]*\z||r;
    s{`[^`\n]*`(*SKIP)(*FAIL)|!?\[([^][]*)\]\(([^):#\s]+)(#[^)]*)?\)}{-e "$dir$2" ? $& : $1}ge' {} +
}

# BINARY...: prints the Debian packages that these dynamically linked binaries need.
print_dependencies() {
  echo "libc6 (>= $(readelf --version-info "$@" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)), libgcc-s1"
}

# Like `sim-exec`, the binary cannot be static.
step_sim-build() { with_flags "${sim_profile_flag:+"'$sim_profile_flag'"}" cargo build "${sim_options[@]}"; }

# BINARY_DIRECTORY DATA_DIRECTORY DOCUMENT_DIRECTORY
install_sim() {
  install_binaries sim-build "$1" "$binaries/sim"
  install_tracked "$2" 'scenarios/*.toml'
  install_documents "$3" packaging/sim/README.txt
}

step_sim-archive() {
  local name=gamekeeper-sim-$version-linux-${triple%%-*}
  install_sim "$work/$name/bin" "$work/$name" "$work/$name"
  print_licences -p gamekeeper-sim > "$work/$name/LICENSES"
  pack_archive "$name"
}

step_sim-deb() {
  local root=$work/sim-deb
  # Minimal images do not install /usr/share/doc, so the scenarios are elsewhere.
  install_sim "$root/usr/bin" "$root/usr/share/gamekeeper-sim" "$root/usr/share/doc/gamekeeper-sim"
  print_licences -p gamekeeper-sim > "$root/usr/share/doc/gamekeeper-sim/copyright"
  pack_deb gamekeeper-sim "$root" << END
Depends: $(print_dependencies "$root/usr/bin/sim")
Section: devel
Description: deterministic simulator of a Gamekeeper ensemble
 sim runs the ZooKeeper-compatible server Gamekeeper and its clients under
 simulated faults, checks the run, and replays any failure from its seed.
END
}

step_sim() {
  step_sim-build
  step_sim-archive
  step_sim-deb
}

sim_exec_packages=(-p gamekeeper-executables -p gamekeeper-linearizability)

# The binaries cannot be static, because madsim finds the C library's functions with dlsym.
step_sim-exec-build() {
  [ "$(uname -m)" = x86_64 ] || fail "sim-exec runs only on x86-64: omit the steps for sim-exec"
  cargo build --locked --profile "$profile" "${sim_exec_packages[@]}"
}

# BINARY_DIRECTORY DOCUMENT_DIRECTORY
install_sim_exec() {
  local directory
  directory=${prebuilt:-$(ci/steps/cargo-output.sh profile "$profile")}
  install_binaries sim-exec-build "$1" "$directory"/{sim-exec,histcheck}
  install -t "$1" exec/packaging/sim-ci
  install_tracked "$2" exec/examples exec/packaging/sweep.yml .github/actions/sweep
  install_documents "$2" exec/packaging/README.txt
}

step_sim-exec-archive() {
  local name=gamekeeper-sim-exec-$version-linux-x86_64
  install_sim_exec "$work/$name/bin" "$work/$name"
  print_licences "${sim_exec_packages[@]}" > "$work/$name/LICENSES"
  pack_archive "$name"
}

step_sim-exec-deb() {
  local root=$work/sim-exec-deb
  install_sim_exec "$root/usr/bin" "$root/usr/share/doc/gamekeeper-sim-exec"
  print_licences "${sim_exec_packages[@]}" > "$root/usr/share/doc/gamekeeper-sim-exec/copyright"
  pack_deb gamekeeper-sim-exec "$root" << END
Depends: $(print_dependencies "$root"/usr/bin/{sim-exec,histcheck})
Suggests: gamekeeper
Section: devel
Description: deterministic simulation testing for unmodified executables
 sim-exec runs Linux executables under simulated partitions, crashes and disk
 faults, and replays any failure from its seed. histcheck checks histories for
 linearizability and transaction isolation.
END
}

step_sim-exec() {
  step_sim-exec-build
  step_sim-exec-archive
  step_sim-exec-deb
}

step_sim-exec-image() { build_image exec/packaging/Dockerfile "$repository-sim-exec"; }

step_sim-exec-push() { "${ENGINE:-docker}" push "$repository-sim-exec:$version"; }

if [ $# = 0 ]; then
  set -- check build archive deb chart sim
  [ "$(uname -m)" != x86_64 ] || set -- "$@" sim-exec
  set -- "$@" checksums
fi
steps=("$@")
for step; do
  declare -F "step_$step" > /dev/null || fail "unknown step \`$step\`: the steps are listed at the top of this script"
done
mkdir -p "$out"
for step; do "step_$step"; done
