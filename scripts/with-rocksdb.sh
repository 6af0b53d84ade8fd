#!/usr/bin/env bash
# Runs a command with the variables by which cargo finds RocksDB; with --print, prints them
# as a line for the shell instead, and compiles nothing. With --folder, prints the library's folder once
# it is there.
#
# An installed shared library serves if it is of exactly the crate's version and has lz4.
# It is looked for by pkg-config, in $CONDA_PREFIX and in the standard folders. Where there
# is none, conda-forge's is put into the build directory; failing that, `rocksdb.sh` compiles
# one beside the command. SKIFF_ROCKSDB=FOLDER names the library's folder or prefix;
# SKIFF_ROCKSDB=compile takes no prebuilt library.
. "$(dirname "$0")/common.sh"

version="$(rocksdb_version)"
version="${version#*+}"
prebuilt="rocksdb-$version"
compiled="$BUILD/rocksdb/lib/librocksdb.a"

candidates() {
    case "${SKIFF_ROCKSDB:-}" in
    compile) ;;
    "")
        pkg-config --variable=libdir rocksdb 2>/dev/null || true
        printf '%s\n' "${CONDA_PREFIX:+$CONDA_PREFIX/lib}" /usr/local/lib{,64} /usr/lib{,64} /usr/lib/*-linux-gnu*
        [ ! -e "$BUILD/$prebuilt/installed" ] || echo "$BUILD/$prebuilt/lib"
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
        # RUSTFLAGS of older commits is split at spaces, and the linker's options at commas.
        [[ $folder == /* && $folder != *[\ ,]* ]] || continue
        [[ "$(readlink -e "$folder/librocksdb.so")" == */"librocksdb.so.$version" ]] || continue
        if works "$folder" >/dev/null 2>&1; then echo "$folder" && return; fi
        say "the RocksDB in $folder failed to link or lacks lz4 support"
    done < <(candidates)
}

folder="$(installed)"
# A build directory stays with the library that it has compiled: a change rebuilds every crate.
if [ -z "$folder${SKIFF_ROCKSDB:-}" ] && [ ! -e "$compiled" ]; then
    say "installing RocksDB $version from conda-forge; SKIFF_ROCKSDB=compile does without"
    sh "$ROOT/tests/conda.sh" "$prebuilt" "rocksdb=$version" || say "no prebuilt RocksDB is available"
    folder="$(installed)"
fi
if [ -n "$folder" ]; then
    export ROCKSDB_LIB_DIR="$folder"
    unset ROCKSDB_STATIC
    line="; unset ROCKSDB_STATIC"
    [ "${1:-}" = --folder ] || say "using the RocksDB $version in $folder"
elif [ "${SKIFF_ROCKSDB:-compile}" != compile ]; then
    die "SKIFF_ROCKSDB: $SKIFF_ROCKSDB has no usable librocksdb.so of version $version"
else
    export ROCKSDB_LIB_DIR="$BUILD/rocksdb/lib" ROCKSDB_STATIC=1
    line=" ROCKSDB_STATIC=1"
fi

if [ "${1:-}" = --print ]; then
    echo "export CARGO_TARGET_DIR=\"${CARGO_TARGET_DIR:-$BUILD/target}\" CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} ROCKSDB_LIB_DIR=\"$ROCKSDB_LIB_DIR\"$line"
    exit 0
elif [ "${1:-}" = --folder ]; then
    [ -n "$folder" ] || "$ROOT/scripts/rocksdb.sh" >&2
    echo "$ROCKSDB_LIB_DIR"
    exit 0
fi
[ -z "$folder" ] || exec "$@"
# A library of another version is replaced before cargo decides what is fresh.
if [ -e "$compiled" ]; then
    "$ROOT/scripts/rocksdb.sh"
    exec "$@"
fi
export SKIFF_RUSTC_WRAPPER="${RUSTC_WRAPPER:-}"
# A pipeline, not a background job, so that Ctrl-C ends both. The command keeps our standard input.
{
    "$ROOT/scripts/rocksdb.sh" </dev/null >&2 |
        RUSTC_WRAPPER="$ROOT/scripts/await-rocksdb.sh" "$@" <&8
} 8<&0
