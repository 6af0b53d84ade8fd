#!/usr/bin/env bash
# old-release.sh COMMIT: builds an earlier commit, unoptimised, into <build folder>/releases/COMMIT, unless it is there.
# Prints the path of its archive, packed by its own scripts; for a commit without those, that of its binary.
. "$(dirname "$0")/common.sh"

commit="$(git -C "$ROOT" rev-parse --verify --quiet --short=12 "${1:-}^{commit}")" || die "this clone has no commit '${1:-}'"
into="$BUILD/releases/$commit"
result="$into/skiff"
if git -C "$ROOT" cat-file -e "$commit:scripts/release.sh" 2>/dev/null; then
    result="$into/skiff-$(host_architecture).tar.gz"
fi
if [ ! -e "$result" ]; then
    mkdir -p "$into/source"
    git -C "$ROOT" archive "$commit" | tar -x -C "$into/source"
fi
if [ ! -e "$result" ] && [ ! -x "$into/skiff" ]; then
    [ "$(rocksdb_version)" = "$(ROOT="$into/source" rocksdb_version)" ] ||
        die "$commit has another RocksDB than this checkout; build it yourself, and pass OLD=path"
    export CARGO_TARGET_DIR="$into/target" EXTRA_CFLAGS="-O1 -g0"
    # Without the assertions and failpoints of a debug build, and as quickly as it can be built.
    export CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_INCREMENTAL=0
    # shellcheck disable=SC2016 # with-rocksdb.sh sets it
    (cd "$into/source" && "$ROOT/scripts/with-rocksdb.sh" sh -c \
        'RUSTFLAGS="${RUSTFLAGS:-} -Clink-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR" cargo build --locked --bin skiff' >&2)
    strip "$into/target/debug/skiff"
    mv "$into/target/debug/skiff" "$into/skiff"
fi
if [ ! -e "$result" ]; then
    # With a build directory of its own, since that commit bundles other programs.
    SKIFF_BUILD_DIR="$into/target" "$into/source/scripts/release.sh" --binary "$into/skiff" --out "$into/target/release" --fast archive >&2
    mv "$into/target/release/${result##*/}" "$result"
fi
rm -rf "$into/source" "$into/target"
echo "$result"
