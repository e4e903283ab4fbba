#!/usr/bin/env bash
# Asks Cargo where its output is. A script that guesses can test an old binary, because the user's
# configuration can move the output (`build.target-dir`), or add a directory for the triple (`build.target`).
#
#   cargo-output.sh target              print the checkout's target directory
#   cargo-output.sh profile NAME        print the directory of the checkout's binaries of this profile
#   cargo-output.sh executable ARG...   run `cargo ARG...` in the current directory, and print the one executable that it builds
#   cargo-output.sh link PATH...        make paths such as target/release/gamekeeper, which system files
#                                       name, refer to Cargo's binaries
#
# Only `executable` compiles the workspace. The other commands assume Cargo's defaults on a host
# without Cargo, so that scripts which are given their binaries run there.
set -euo pipefail
shopt -s inherit_errexit

fail() {
    echo "cargo-output.sh: $*" >&2
    exit 2
}

has_cargo() { cargo --version &>/dev/null; }

# DESCRIPTION PREFIX ARG...: runs Cargo, and prints the one JSON string that follows the prefix.
ask_cargo() {
    local found
    found=$(cargo "${@:3}" | sed -n 's/.*'"$2"'"\([^"\\]*\)".*/\1/p')
    [[ -n $found && $found != *$'\n'* ]] ||
        fail "\`cargo ${*:3}\` must name exactly one $1, but names \`$found\`; check that \`build.target\` has at most one triple"
    echo "$found"
}

print_target() {
    local target=${CARGO_TARGET_DIR:-${CARGO_BUILD_TARGET_DIR:-target}}
    if has_cargo; then
        target=$(ask_cargo "target directory" '"target_directory":' metadata --no-deps --format-version 1)
    fi
    realpath -m "$target"
}

# Prints `/TRIPLE` if `build.target` is set. `cargo config get` is unstable, so this builds an empty
# library with the checkout's configuration, and reads the library's path.
print_triple_directory() (
    has_cargo || exit 0
    probe=$(mktemp -d)
    trap 'rm -rf "$probe"' EXIT
    printf '%s\n' 'package = { name = "probe", edition = "2021" }' 'lib.path = "lib.rs"' '[workspace]' >"$probe/Cargo.toml"
    touch "$probe/lib.rs"
    export RUSTC_WRAPPER='' RUSTC_WORKSPACE_WRAPPER='' CARGO_BUILD_BUILD_DIR=$probe/output
    library=$(ask_cargo library '"filenames":\[' build --quiet --offline --message-format json-render-diagnostics \
        --manifest-path "$probe/Cargo.toml" --target-dir "$probe/output")
    directory=${library%/debug/*}
    echo "${directory##*/output}"
)

print_profile() {
    local target triple name=$1
    case $name in
    dev | test) name=debug ;;
    bench) name=release ;;
    esac
    target=$(print_target)
    triple=$(print_triple_directory)
    echo "$target$triple/$name"
}

link_binaries() {
    local path directory built
    for path; do
        directory=$(dirname "$path")
        built=$(print_profile "${directory#target/}")
        mkdir -p "$directory"
        [ "$directory" -ef "$built" ] || ln -sf "$built/${path##*/}" "$path"
    done
}

[ "${1:-}" = executable ] || cd "$(dirname "$0")/../.."
case ${1:-}:$# in
target:1) print_target ;;
profile:2) print_profile "$2" ;;
executable:*) ask_cargo executable '"executable":' "${@:2}" --message-format json-render-diagnostics ;;
link:*) link_binaries "${@:2}" ;;
*) fail "unknown arguments \`$*\`; see the usage at the top of $0" ;;
esac
