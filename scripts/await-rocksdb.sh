#!/usr/bin/env bash
# Cargo's wrapper around rustc while `with-rocksdb.sh` compiles RocksDB beside it: the one crate that needs the library
# waits for it. SKIFF_RUSTC_WRAPPER is the user's own wrapper, such as sccache.

if [ "${CARGO_CRATE_NAME:-}" = librocksdb_sys ]; then
    "$(dirname "$0")/rocksdb.sh" || exit
fi
exec ${SKIFF_RUSTC_WRAPPER:+"$SKIFF_RUSTC_WRAPPER"} "$@"
