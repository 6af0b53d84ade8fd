#!/usr/bin/env bash
# Runs a command with the variables by which cargo finds RocksDB; with --print, prints them
# as a line for the shell instead, and compiles nothing.
#
# An installed shared library serves if it is of exactly the crate's version and has lz4.
# It is looked for by pkg-config, in $CONDA_PREFIX and in the standard folders. Where there
# is none, `rocksdb.sh` compiles one. SKIFF_ROCKSDB=FOLDER names the library's folder or
# prefix; SKIFF_ROCKSDB=compile ignores what is installed.
. "$(dirname "$0")/common.sh"

version="$(rocksdb_version)"
version="${version#*+}"

candidates() {
    case "${SKIFF_ROCKSDB:-}" in
    compile) ;;
    "")
        pkg-config --variable=libdir rocksdb 2>/dev/null || true
        printf '%s\n' "${CONDA_PREFIX:+$CONDA_PREFIX/lib}" /usr/local/lib{,64} /usr/lib{,64} /usr/lib/*-linux-gnu*
        ;;
    *) realpath -ms -- "$SKIFF_ROCKSDB"{,/lib,/lib64} ;;
    esac
}

# Whether a program that is linked with the library in folder $1 runs, and can use lz4.
works() (
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    cat >"$work/probe.cc" <<'PROBE'
extern "C" {
void *rocksdb_options_create();
void rocksdb_options_set_create_if_missing(void *, unsigned char);
void rocksdb_options_set_compression(void *, int);
void *rocksdb_open(void *, const char *, char **);
void rocksdb_close(void *);
}
int main(int, char **arguments) {
    const int lz4 = 4;
    char *error = nullptr;
    void *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_compression(options, lz4);
    void *db = rocksdb_open(options, arguments[1], &error);
    if (error) return 1;
    rocksdb_close(db);
}
PROBE
    "${CXX:-g++}" -o "$work/probe" "$work/probe.cc" -L"$1" -Wl,-rpath,"$1" -lrocksdb && "$work/probe" "$work/db"
)

installed() {
    local folder
    while read -r folder; do
        # RUSTFLAGS is split at spaces, and the linker's options at commas.
        [[ $folder == /* && $folder != *[\ ,]* ]] || continue
        [[ "$(readlink -e "$folder/librocksdb.so")" == */"librocksdb.so.$version" ]] || continue
        if works "$folder" >/dev/null 2>&1; then echo "$folder" && return; fi
        say "the RocksDB in $folder failed to link or lacks lz4 support"
    done < <(candidates)
}

folder="$(installed)"
if [ -n "$folder" ]; then
    # Binaries find it there without LD_LIBRARY_PATH, together with the libraries beside it.
    rpath="-Clink-arg=-Wl,-rpath,$folder"
    for variable in RUSTFLAGS RUSTDOCFLAGS; do
        [[ " ${!variable:-} " == *" $rpath "* ]] || export "$variable=${!variable:+${!variable} }$rpath"
    done
    export ROCKSDB_LIB_DIR="$folder"
    unset ROCKSDB_STATIC
    line="RUSTFLAGS=$(printf %q "$RUSTFLAGS") RUSTDOCFLAGS=$(printf %q "$RUSTDOCFLAGS"); unset ROCKSDB_STATIC"
    say "using the RocksDB $version in $folder"
elif [ "${SKIFF_ROCKSDB:-compile}" != compile ]; then
    die "SKIFF_ROCKSDB: $SKIFF_ROCKSDB has no usable librocksdb.so of version $version"
else
    export ROCKSDB_LIB_DIR="$BUILD/rocksdb/lib" ROCKSDB_STATIC=1
    line="ROCKSDB_STATIC=1"
fi

if [ "${1:-}" = --print ]; then
    echo "export CARGO_TARGET_DIR=\"${CARGO_TARGET_DIR:-$BUILD/target}\" ROCKSDB_LIB_DIR=\"$ROCKSDB_LIB_DIR\" $line"
    exit 0
fi
[ -n "$folder" ] || "$ROOT/scripts/rocksdb.sh"
exec "$@"
