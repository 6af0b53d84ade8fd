#!/usr/bin/env bash
# Builds an unoptimised binary for the arm64 guest of `make vm-test`:
# <build directory>/arm64/quick/skiff. Arguments go to cargo. For a release see cross.sh.
. "$(dirname "$0")/common.sh"

set_architecture arm64
cd "$ROOT"
into="$BUILD/arm64/quick"

lld="$(rustc --print target-libdir)/../bin/gcc-ld"
[ -e "$lld/ld.lld" ] || die "this needs the LLD of rustup's toolchain"
if ! compgen -G "$(rustc --print target-libdir --target "$RUST_TARGET")/libstd-*.rlib" >/dev/null; then
    rust="$(awk -F'"' '/^rust-version/ { print $2; exit }' Cargo.toml)"
    say "this Rust has no standard library for arm64: using conda-forge's $rust"
    sh tests/conda.sh "arm64/rust-$rust" "rust=$rust" "rust-std-$RUST_TARGET=$rust"
    export PATH="$BUILD/arm64/rust-$rust/bin:$PATH" CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=gcc
fi

# What the dev profile optimises lightly takes most of the build. Its few small hash functions stay as they are.
mapfile -t unoptimised < <(sed -En 's/^([a-z0-9_-]+)(\.| = \{ )opt-level = 1.*/--config=profile.dev.package.\1.opt-level=0/p' Cargo.toml)
SKIFF_BUILD_DIR="$into" CXX="$TRIPLET-g++" AR="$TRIPLET-ar" CXXFLAGS=-O0 scripts/rocksdb.sh
export ROCKSDB_LIB_DIR="$into/rocksdb/lib" ROCKSDB_STATIC=1 JEMALLOC_SYS_WITH_LG_PAGE=16 EXTRA_CFLAGS=-g0
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER="$TRIPLET-gcc"
export BINDGEN_EXTRA_CLANG_ARGS_aarch64_unknown_linux_gnu="--sysroot=/usr/$TRIPLET"
# GNU ld takes many minutes for a binary of this size.
cargo rustc "$@" --config .cargo/quick.toml "${unoptimised[@]}" --target "$RUST_TARGET" --target-dir "$into" \
    --bin skiff -- -Cstrip=symbols -Clink-arg=-fuse-ld=lld "-Clink-arg=-B$lld"
ln -f "$into/$RUST_TARGET/debug/skiff" "$into/skiff"
