# shellcheck shell=bash disable=SC2154 # The caller sets `triple`.
# Functions for profile-guided builds, which packaging/release.sh and ci/simulator/build-trained.sh share.
# The caller sources this file, defines `fail` and the host's `triple`, and changes to the repository's root.
profdata=${LLVM_PROFDATA:+$(realpath -ms "$LLVM_PROFDATA")}

require_unset_rustflags() {
    local variable
    for variable in RUSTFLAGS CARGO_ENCODED_RUSTFLAGS; do
        [ -z "${!variable+set}" ] || fail "unset $variable, which would replace the flags of this script even if it is empty"
    done
}

require_profdata() {
    profdata=${profdata:-$(rustc --print target-libdir)/../bin/llvm-profdata}
    [ -x "$profdata" ] || fail "$profdata not found: run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA"
}

# RUSTC_FLAGS COMMAND...: runs a command that takes the options of `cargo build`. The flags are the elements of a TOML array.
with_flags() {
    require_unset_rustflags
    # With --target, the flags do not apply to procedural macros, which cannot be static. Cargo would
    # ignore `build.rustflags`, because .cargo/config.toml has flags for a target.
    "${@:2}" --locked --target "$triple" --config "target.$triple.rustflags=[$1]"
}

# DIRECTORY WORKLOAD CARGO_ARGUMENT...: builds one instrumented executable in a target directory of its own, and passes it to
# the function WORKLOAD. Sets `profile_flag` to the flag for a build with the same Cargo profile.
train() {
    local directory=$1 executable
    require_profdata
    executable=$(with_flags "'-Cprofile-generate'" ci/steps/cargo-output.sh executable build --target-dir "$directory" "${@:3}")
    rm -rf "$directory/counts"
    # With %m, all processes add their counts to one file.
    LLVM_PROFILE_FILE=$directory/counts/%m.profraw "$2" "$executable"
    "$profdata" merge -o "$directory/merged.profdata" "$directory"/counts/*.profraw
    # shellcheck disable=SC2034 # The caller reads it.
    profile_flag=-Cprofile-use=$directory/merged.profdata
}

# SIM: the WORKLOAD of `train` for the simulator. Sweeps 60 seeds from `first`, or else from 0.
sweep_for_training() {
    local code=0 from=${first:-0}
    rm -rf "$directory/runs"
    "$1" sweep --seeds "$from..$((from + 60))" --out "$directory/runs" >&2 || code=$?
    # A seed trains the compiler whatever its verdict is.
    [[ $code = [013] ]] || fail "the training sweep has ended with exit code $code"
}
