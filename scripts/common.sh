# Shared by the scripts here: where things are built, and how to say things.
# Sourced, never run.
# shellcheck shell=bash

set -euo pipefail

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
# One folder outside of the checkout holds everything built, so that a new
# clone, a branch switch or `git clean` does not compile RocksDB again.
BUILD="${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}"
# What `make pgo` has learnt.
# shellcheck disable=SC2034 # for those who source this
PROFILE="$BUILD/pgo/skiff.profdata"

say() { printf '==> %s\n' "$*" >&2; }
die() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# rustup installs there; a shell that has not been restarted does not know it.
if ! command -v cargo >/dev/null 2>&1 && [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
    export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
fi

# The version of librocksdb-sys in Cargo.lock, e.g. "0.19.0+11.8.1".
rocksdb_version() {
    awk '$0 == "name = \"librocksdb-sys\"" { found = 1; next }
         found && $1 == "version" { gsub(/"/, "", $3); print $3; exit }' "$ROOT/Cargo.lock"
}

# What every cargo call after the RocksDB step needs.
export_cargo_env() {
    export CARGO_TARGET_DIR="$BUILD/target"
    export ROCKSDB_LIB_DIR="$BUILD/rocksdb/lib"
    export ROCKSDB_STATIC=1
}

# The crate compiles RocksDB as for a shared library, where any function may be replaced, and so few are inlined; and with
# counters for each step of an iterator, which nothing here reads.
# shellcheck disable=SC2034 # for those who source this
ROCKSDB_CXXFLAGS="-fno-semantic-interposition -ftls-model=initial-exec -DNPERF_CONTEXT -DNIOSTATS_CONTEXT"

# Through this link the programs of a release find their libraries; bundle.sh says why.
# shellcheck disable=SC2034 # for those who source this
LIBRARIES_LINK=/var/lib/skiff-libraries

# This machine's architecture, as Debian and the releases name it.
host_architecture() {
    case "$(uname -m)" in
    x86_64) echo amd64 ;;
    aarch64) echo arm64 ;;
    armv[78]*) echo armhf ;;
    *) uname -m ;;
    esac
}

# Sets the names that GNU's tools, Rust and qemu have for architecture $1.
# shellcheck disable=SC2034 # for those who source this
set_architecture() {
    case $1 in
    amd64) TRIPLET=x86_64-linux-gnu RUST_TARGET=x86_64-unknown-linux-gnu QEMU=qemu-x86_64 ;;
    arm64) TRIPLET=aarch64-linux-gnu RUST_TARGET=aarch64-unknown-linux-gnu QEMU=qemu-aarch64 ;;
    armhf) TRIPLET=arm-linux-gnueabihf RUST_TARGET=armv7-unknown-linux-gnueabihf QEMU=qemu-arm ;;
    *) die "the architecture must be amd64, arm64 or armhf, not '$1'" ;;
    esac
}
