#!/usr/bin/env bash
# Links the release so that it needs nothing of the system it runs on, not even a C
# library: <build folder>/static/skiff. Arguments go to cargo. For another processor see
# cross.sh.
. "$(dirname "$0")/common.sh"
export_cargo_env

into="$BUILD/static"
mkdir -p "$into/libraries"
target=()
if [ -n "${SKIFF_TARGET:-}" ]; then
    target=(--target "$SKIFF_TARGET")
    # The compiled RocksDB is for this machine.
    unset ROCKSDB_LIB_DIR ROCKSDB_STATIC
    export CXXFLAGS="$ROCKSDB_CXXFLAGS ${CXXFLAGS:-}"
elif [ -f "$PROFILE" ]; then
    say "using PGO profile $PROFILE"
    SKIFF_TARGET="$(rustc --print host-tuple)"
    target=(--target "$SKIFF_TARGET")
    export RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-use=$PROFILE"
fi

case "${SKIFF_TARGET:-$(uname -m)}" in
# jemalloc refuses pages larger than those it was built for; kernels have 4, 16 (Raspberry Pi 5) or 64 KiB.
aarch64*) export JEMALLOC_SYS_WITH_LG_PAGE=16 ;;
arm*)
    export JEMALLOC_SYS_WITH_LG_PAGE=14
    # Without it, RocksDB cannot open files of 2 GiB.
    export CXXFLAGS="${CXXFLAGS:-} -D_FILE_OFFSET_BITS=64"
    ;;
esac

# Crates name the C++ and C libraries without saying that they shall be the static ones.
# In a folder that has no others, and is looked at first, the linker finds these.
for name in stdc++ c m dl pthread rt util atomic; do
    path="$("${SKIFF_CXX:-g++}" -print-file-name="lib$name.a")"
    [ -f "$path" ] || die "lib$name.a is missing; install the g++ and libc6-dev packages"
    ln -sf "$path" "$into/libraries/lib$name.a"
done

# The flags are for the binary alone: all crates below it are those of `make build`, or of `make pgo`.
cd "$ROOT"
cargo rustc --release --bin skiff "${target[@]}" "$@" -- \
    -C target-feature=+crt-static -L native="$into/libraries"

"${SKIFF_STRIP:-strip}" -o "$into/skiff.new" "$CARGO_TARGET_DIR/${SKIFF_TARGET:-}/release/skiff"
if readelf -d "$into/skiff.new" | grep -F '(NEEDED)' >&2; then
    die "the binary is still dynamically linked to these libraries"
fi
mv "$into/skiff.new" "$into/skiff"
(cd "$into" && sha256sum skiff >skiff.sha256)
say "$into/skiff: $(($(stat -c %s "$into/skiff") / 1000000)) MB"
