#!/usr/bin/env bash
# old-release.sh COMMIT: builds the binary of an earlier commit, unoptimised, into
# <build folder>/releases/COMMIT/skiff, and prints that path. Does nothing where it is there.
. "$(dirname "$0")/common.sh"

commit="$(git -C "$ROOT" rev-parse --verify --quiet --short=12 "${1:-}^{commit}")" || die "this clone has no commit '${1:-}'"
into="$BUILD/releases/$commit"
if [ ! -x "$into/skiff" ]; then
    mkdir -p "$into/source"
    git -C "$ROOT" archive "$commit" | tar -x -C "$into/source"
    [ "$(rocksdb_version)" = "$(ROOT="$into/source" rocksdb_version)" ] ||
        die "$commit has another RocksDB than this checkout; build it yourself, and pass OLD=path"
    "$ROOT/scripts/rocksdb.sh"
    export_cargo_env
    export CARGO_TARGET_DIR="$into/target"
    # Without the assertions and failpoints of a debug build, and as quickly as it can be built.
    export CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_INCREMENTAL=0
    (cd "$into/source" && cargo build --locked --bin skiff >&2)
    mv "$into/target/debug/skiff" "$into/skiff"
    rm -rf "$into/source" "$into/target"
fi
echo "$into/skiff"
