#!/usr/bin/env bash
# Compiles RocksDB once, outside of cargo's profiles, into a static library
# that every profile links: <build folder>/rocksdb/lib/librocksdb.a.
#
# The sources are those of the crate librocksdb-sys. They are compiled as a unity
# build, many files to a unit: file by file, most of the time goes into reading
# the same headers and instantiating the same templates 360 times.
#
# A stamp beside the library says what it was compiled from; another version of the
# crate compiles it again. A library without a stamp is adopted when it is of the
# right version and has lz4 (someone copied it there to save the time).
. "$(dirname "$0")/common.sh"

DIR="$BUILD/rocksdb"
LIB="$DIR/lib/librocksdb.a"
STAMP="$DIR/stamp"
OPT_LEVEL=2 # of [profile.release.package.librocksdb-sys] in Cargo.toml
WANT="librocksdb-sys $(rocksdb_version) features=lz4 opt-level=$OPT_LEVEL flags=$ROCKSDB_CXXFLAGS machine=$(uname -m)"
# Bytes of source in a unit; the compiler then takes less than UNIT_MEMORY_KIB.
UNIT_BYTES=600000
UNIT_MEMORY_KIB=2000000

up_to_date() { [ -s "$LIB" ] && [ -f "$STAMP" ] && [ "$(cat "$STAMP")" = "$WANT" ]; }
adoptable() {
    [ -s "$LIB" ] && [ ! -f "$STAMP" ] &&
        grep -aqF "rocksdb_build_git_tag:v$(rocksdb_version | sed 's/.*+//')" "$LIB" &&
        grep -aqF LZ4_compress_fast "$LIB"
}

# The folder that cargo has unpacked the crate $1 into.
crate_dir() {
    cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
        grep -oE "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"/]*/Cargo.toml\"" | cut -d'"' -f4 | xargs -d '\n' dirname
}

up_to_date && exit 0
mkdir -p "$DIR/lib"
exec 9>"$DIR/lock"
if ! flock -n 9; then
    say "another build is compiling RocksDB in $DIR; waiting for it"
    flock 9
fi
up_to_date && exit 0
if adoptable; then
    printf '%s\n' "$WANT" >"$STAMP"
    say "using the RocksDB library found in $DIR/lib"
    exit 0
fi

cd "$ROOT"
crate="$(crate_dir librocksdb-sys)" || die "sources of librocksdb-sys not found in cargo's cache"
lz4="$(crate_dir lz4-sys)" || die "sources of lz4-sys not found in cargo's cache"
work="$DIR/build"
rm -rf "$work"
mkdir -p "$work"

unit=1 bytes=0
while read -r file; do
    # The crate has its own, with the version filled in.
    [ "$file" != util/build_version.cc ] || continue
    if [ "$bytes" -ge "$UNIT_BYTES" ]; then unit=$((unit + 1)) bytes=0; fi
    printf '#include "%s"\n' "$file" >>"$work/unit-$unit.cc"
    bytes=$((bytes + $(stat -c %s "$crate/rocksdb/$file")))
done < <(grep . "$crate/rocksdb_lib_sources.txt")
cp "$crate/build_version.cc" "$work/version.cc"

# What the crate's build script defines on Linux.
flags=(-std=c++20 "-O$OPT_LEVEL" -fPIC -ffunction-sections -fdata-sections -w -Wno-psabi -include cstdint
    -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT
    -DROCKSDB_RANGESYNC_PRESENT -I "$crate/rocksdb" -I "$crate/rocksdb/include"
    -I "$crate/rocksdb/third-party/gtest-1.8.1/fused-src" -I "$lz4/liblz4/lib")
if [ "$("${CXX:-g++}" -E -P - <<<__SIZEOF_POINTER__)" = 8 ]; then
    flags+=(-DHAVE_UINT128_EXTENSION)
else
    flags+=(-D_FILE_OFFSET_BITS=64 -D_LARGEFILE64_SOURCE=1)
fi
read -ra more <<<"$ROCKSDB_CXXFLAGS ${CXXFLAGS:-}"

fit="$(awk -v each="$UNIT_MEMORY_KIB" '/^MemAvailable/ { print int($2 / each) }' /proc/meminfo)"
jobs=$((fit < 1 ? 1 : fit < $(nproc) ? fit : $(nproc)))
say "compiling RocksDB ($(rocksdb_version)), once: later builds reuse $LIB"
cd "$work"
units=(./*.cc)
# shellcheck disable=SC2016 # the inner shell expands them
printf '%s\0' "${units[@]}" | xargs -0 -P "$jobs" -I '{}' bash -c '
    total=$1 unit=$2
    shift 2
    "$@" -c "$unit" || exit 255
    set -- ./*.o
    echo "==> RocksDB: $# of $total units" >&2' \
    compile "${#units[@]}" '{}' "${CXX:-g++}" "${flags[@]}" "${more[@]}" 9>&- ||
    die "failed to compile RocksDB; see the compiler output above"

rm -f "$LIB.new"
"${AR:-ar}" crs "$LIB.new" ./*.o
# Cargo has a copy of the library before, and does not look whether that has changed.
[ ! -e "$LIB" ] || find "$BUILD" -maxdepth 6 -path '*/.fingerprint/librocksdb-sys-*' -prune -exec rm -r {} + || true
mv "$LIB.new" "$LIB"
printf '%s\n' "$WANT" >"$STAMP"
cd "$ROOT"
rm -rf "$work"
say "RocksDB is ready: $LIB"
