#!/usr/bin/env bash
# Checks that packed runs of a C, a Go and a Python program keep their fingerprints in a root that
# has only sim-exec: as another user on tmpfs, and under another kernel and CPU model in QEMU without
# KVM. Needs root.
#
#   exec/ci/portable.sh [SEED]     default: 1
#
#   SIM=PATH       use this binary instead of a release build of `sim-exec`
#   KERNEL=PATH    boot this kernel instead of Debian's cloud kernel
#   CPUS='A B'     emulate these CPU models (default: Westmere; empty: do not use QEMU)
#   KEEP=DIR       keep the archives and the output of the replays here
#
# Exit code: 0 if all fingerprints match, 1 otherwise, and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/../.."

seed=${1:-1}
[[ $seed =~ ^[0-9]+$ && $EUID = 0 ]] || { echo "usage: exec/ci/portable.sh [SEED], as root" >&2; exit 2; }
fail() { echo "exec/ci/portable.sh: $*" >&2; exit 1; }

ci/steps/install-packages.sh busybox-static cpio python3 qemu-system-x86
command -v go >/dev/null || ci/steps/install-packages.sh golang-go
sim_exec=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
export SIM_EXEC_CACHE=$scratch/cache
inputs=$scratch/inputs
root=$scratch/root
keep=${KEEP:-$scratch}
mkdir -p "$inputs" "$keep" "$root"/{dev,proc,tmp,own}

# The simulator's libraries are in /own, so that no file of a run exists at its path.
sim=$root/own/sim-exec
strip -o "$sim" "$sim_exec"
ldd "$sim" | grep -o '/[^ ]*' | xargs cp -t "$root/own" /bin/busybox

cc -pthread -o "$inputs/c" exec/ci/portable/program.c
go build -o "$inputs/go" exec/ci/portable/program.go
cp exec/ci/portable/program.py "$inputs"
declare -A commands=([c]='{dir}/c' [go]='{dir}/go' [python]='/usr/bin/python3 {dir}/program.py')
for name in "${!commands[@]}"; do
    cat >"$inputs/$name.toml" <<END
phases = { warmup_ms = 100, faults_ms = 100, recovery_ms = 100 }
syscall_limit = 2500
compute_limit_s = 100 # Emulation is slow.
server = [{ setup = "echo 1 > file", command = "exec sleep 1000" }]
check.command = "exec ${commands[$name]}"
END
    "$sim" --system "$inputs/$name.toml" --seed "$seed" --intensity 0 --out "$scratch/$name" >"$keep/$name.txt" || true
    grep -q 'the end' "$scratch/$name/trace.log" || fail "$name did not run to its end: $(cat "$keep/$name.txt")"
    "$sim" pack "$scratch/$name" --out "$keep/$name.simpack" >>"$keep/$name.txt"
    cp "$keep/$name.simpack" "$root"
done
# `run` also preempts threads at breakpoints.
(cd "$inputs" && "$sim" run --seeds "$seed..$((seed + 1))" -- ./c) >"$keep/preempted.txt" || true
"$sim" pack "$inputs/runs/seed-$seed" --out "$keep/preempted.simpack" >>"$keep/preempted.txt"
cp "$keep/preempted.simpack" "$root"
archives=("$root"/*.simpack)
rm -r "$inputs" "$SIM_EXEC_CACHE"

cat >"$root/replay" <<'END'
#!/own/busybox sh
echo "host: user $(id -u), Linux $(uname -r),$(grep -m 1 'model name' /proc/cpuinfo | cut -d : -f 2)"
for archive in /*.simpack; do
    /own/ld-linux-x86-64.so.2 --library-path /own /own/sim-exec replay "$archive"
done
END
cat >"$root/init" <<'END'
#!/own/busybox sh
/own/busybox mount -t proc proc /proc
mount -t devtmpfs dev /dev
/replay
reboot -f
END
chmod -R a+rx "$root"
chmod 1777 "$root/tmp"

# FILE: checks the output of /replay.
check() {
    local matches
    matches=$(grep -c 'the fingerprint matches' "$1") || true
    echo "$matches of ${#archives[@]} fingerprints match on this $(grep -o 'host: .*' "$1")"
    [ "$matches" = ${#archives[@]} ] || fail "$(cat "$1")"
}

mkdir "$scratch/tmpfs"
unshare --mount sh -es "$root" "$scratch/tmpfs" >"$keep/tmpfs.txt" 2>&1 <<'END' || true
mount -t tmpfs tmpfs "$2"
cp -a "$1/." "$2"
mount --rbind /proc "$2/proc"
mount --rbind /dev "$2/dev"
exec env -i HOME=/missing "$(command -v chroot)" --userspec 4321:4321 "$2" /replay
END
check "$keep/tmpfs.txt"

cpus=${CPUS-Westmere}
[ -n "$cpus" ] || exit 0
if [ -z "${KERNEL:-}" ]; then
    apt-cache show linux-image-cloud-amd64 &>/dev/null || apt-get update -qq
    package=$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')
    (cd "$scratch" && apt-get download -qq -o APT::Sandbox::User=root "$package")
    KERNEL=$scratch/kernel
    dpkg-deb --fsys-tarfile "$scratch"/*.deb | tar -xO --wildcards './boot/vmlinuz-*' >"$KERNEL"
fi
(cd "$root" && find . | cpio --quiet -o -H newc) >"$scratch/initrd"
for cpu in $cpus; do
    qemu-system-x86_64 -accel tcg -cpu "$cpu" -m 2G -nodefaults -display none -no-reboot \
        -serial "file:$keep/$cpu.txt" -kernel "$KERNEL" -initrd "$scratch/initrd" \
        -append 'console=ttyS0 quiet panic=-1 mitigations=off'
    check "$keep/$cpu.txt"
done
