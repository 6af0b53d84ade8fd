#!/usr/bin/env bash
# cross.sh ARCH: does what static.sh does for another processor, with Debian's cross compiler:
# <build folder>/ARCH/static/skiff. Further arguments go to cargo.
. "$(dirname "$0")/common.sh"

arch="${1:-}"
set_architecture "$arch"
shift
"$ROOT/scripts/deps.sh" release "$arch"

has_target() { compgen -G "$(rustc --print target-libdir --target "$RUST_TARGET")/libstd-*.rlib" >/dev/null; }
has_target || rustup target add "$RUST_TARGET" ||
    die "Rust's standard library for $RUST_TARGET is missing; install it, or put a rustc that has it on PATH"

target="${RUST_TARGET//-/_}"
export "CARGO_TARGET_${target^^}_LINKER=$TRIPLET-gcc"
export "BINDGEN_EXTRA_CLANG_ARGS_$target=--sysroot=/usr/$TRIPLET"
export SKIFF_BUILD_DIR="$BUILD/$arch" SKIFF_TARGET="$RUST_TARGET" SKIFF_CXX="$TRIPLET-g++" SKIFF_STRIP="$TRIPLET-strip"
CXX="$SKIFF_CXX" AR="$TRIPLET-ar" "$ROOT/scripts/rocksdb.sh"
exec "$ROOT/scripts/static.sh" "$@"
