#!/usr/bin/env bash
# Builds the release guided by a profile (the rustc book, "Profile-guided Optimization"): <build folder>/pgo/skiff.
# A first build counts what runs under scripts/train.sh, a second one is laid out for that. Arguments go to cargo.
. "$(dirname "$0")/common.sh"
export_cargo_env
cd "$ROOT"

into="$BUILD/pgo"
host="$(rustc --print host-tuple)"
built="$CARGO_TARGET_DIR/$host/release/skiff"
# It must be of the compiler's own LLVM.
profdata="${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}"
command -v "$profdata" >/dev/null || { rustup component add llvm-tools && command -v "$profdata" >/dev/null; } ||
    die "$profdata is missing: run 'rustup component add llvm-tools', or set LLVM_PROFDATA"
command -v etcdctl >/dev/null || die "training requires etcdctl; install the etcd-client package"

# With a target named, the flags are not for build scripts and macros.
build() { RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --release --target "$host" "${@:2}"; }

say "1 of 3: instrumented build"
build "-Cprofile-generate -Cdebuginfo=0" "$@"

say "2 of 3: training"
rm -rf "$into/counts"
LLVM_PROFILE_FILE="$into/counts/%m.profraw" scripts/train.sh "$built"
"$profdata" merge -o "$PROFILE" "$into/counts"
rm -r "$into/counts"

say "3 of 3: optimized build"
build "-Cprofile-use=$PROFILE" "$@"
install "$built" "$into/skiff"
say "$into/skiff is ready"
