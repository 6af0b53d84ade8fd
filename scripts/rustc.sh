#!/usr/bin/env bash
# Cargo's wrapper around rustc for the workspace's crates. Cargo does not notice a change of this file; `cargo clean -p
# CRATE` applies it. Not sh: dash drops variables such as CARGO_BIN_EXE_jepsen-tests.

# ROCKSDB_LIB_DIR of .cargo/config.toml.
UNSET=/nonexistent/chosen-by-scripts-rustc.sh

# Test programs are compiled without optimisation, also those of a crate that the dev profile optimises: cargo has no
# setting per target.
case ${CARGO_CRATE_NAME:-} in
# Simulations, interleavings and property tests compute, and tests of depth limits need the product's stack frames.
simulation | interleavings | checkers | skiff_store | skiff_cel | skiff_schema | skiff_apimachinery) ;;
*) case " $* " in *" -C opt-level=1 "*"--test "*) set -- "$@" -C opt-level=0 ;; esac ;;
esac

# The rest is for programs that are linked with RocksDB.
folder="${ROCKSDB_LIB_DIR:-}"
[[ " $* " == *" -L native=$folder "* && " $* " == *" --emit="*link* && " $* " != *" --crate-type lib "* ]] || exec "$@"

# Plain cargo: the library is chosen only now, so `cargo check` waits for none. A release gets a static one, to run elsewhere.
if [ "$folder" = "$UNSET" ]; then
    if [[ " $* " =~ \ --target\ ([^ ]+) && ${BASH_REMATCH[1]} != "$(uname -m)"-*-linux-gnu ]]; then
        echo "error: to build for ${BASH_REMATCH[1]}, use make release ARCH=..., or set ROCKSDB_COMPILE=1" >&2
        exit 1
    fi
    [[ " $* " == *" -L dependency="*/debug/deps\ * ]] || export SKIFF_ROCKSDB="${SKIFF_ROCKSDB:-compile}"
    folder="$("${0%/*}/with-rocksdb.sh" --folder)" || exit
    set -- "$@" -L "native=$folder"
    # GNU ld has passed the crate with lz4 by the time that it learns of the library's calls.
    [ -e "$folder/librocksdb.so" ] || set -- "$@" -Clink-arg=-Wl,-u,LZ4_compressBound,-u,LZ4_compress_HC
fi
# A program finds a shared library there without LD_LIBRARY_PATH, together with the libraries beside it.
[ ! -e "$folder/librocksdb.so" ] || set -- "$@" "-Clink-arg=-Wl,-rpath,$folder"
exec "$@"
