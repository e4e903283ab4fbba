
# shellcheck shell=sh disable=SC2154 # sim-exec export defines the variables above this line
state=$(cd "$(dirname "$0")" && pwd)
root=$(realpath "$(mktemp -d)")
case $root in *[!A-Za-z0-9_./-]*) echo "set TMPDIR to a path without special characters" >&2; exit 2 ;; esac
echo "open.sh: working on a copy in $root" >&2

# Points the server's paths to the copy, and its address to this machine.
relocate() {
    before='(^|[^[:alnum:]_.}-])'
    after='($|[^[:alnum:]_.-])'
    # Each rule is applied twice, because two matches can share a separator.
    system="s#$before$system_pattern(\$|[^[:alnum:]_./-]|/[^.]|/\\.[^.])#\\1@ROOT@_/.system\\2#g"
    above="s#$before$checkout_pattern/#\\1@ROOT@_/.checkout/#g"
    paths="s#$before($path_pattern)$after#\\1@ROOT@_\\2\\3#g"
    address="s#$before$address_pattern$after#\\1127.0.0.1\\2#g"
    sed -E "$system; $system; $above; $paths; $paths; $address; $address; s#@ROOT@_#$root#g" "$@"
}
relocated() { printf '%s\n' "$1" | relocate; }

# Creates a configuration file that is not on the server's disk: PATH MODE TEXT.
create_file() {
    mkdir -p "$(dirname "$root$1")"
    printf %s "$3" | relocate >"$root$1"
    chmod "$2" "$root$1"
}

# Adapts a configuration file on the server's disk, unless a symbolic link leads out of the copy.
adapt_file() {
    case $(realpath -qe "$root$1") in "$root"/*) relocate -i --follow-symlinks "$root$1" ;; esac
}

cp -a "$state/files/." "$root"
chmod 700 "$root"
find "$root" -type l -lname '/*' | while IFS= read -r link; do
    ln -sfT "$(relocated "$(readlink "$link")")" "$link"
done
cp -a "${SYSTEM_DIR:-$state/../system}/." "$root/.system"
ln -s "$checkout" "$root/.checkout"
mkdir -p "$root$directory"
cd "$root$directory" || exit
for file in "$state"/../copy/* "$state"/../copy/.[!.]*; do
    [ ! -e "$file" ] || [ -e "${file##*/}" ] || [ -L "${file##*/}" ] || cp -a "$file" .
done
