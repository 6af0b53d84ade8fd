#!/usr/bin/env bash
# quick.sh PROGRAM [cargo flag...]: builds <target directory>/quick/PROGRAM, the very program that the tests run.
#
# With --workspace and the store's conformance suite every crate has the tests' features, and is compiled once for both.
. "$(dirname "$0")/common.sh"

program="$1"
shift
cd "$ROOT"
target="${CARGO_TARGET_DIR:-$BUILD/target}"
cargo build "$@" --target-dir "$target" --workspace --features skiff-store/conformance --bin "$program"
# A hard link: programs look for others beside themselves, and a later build of the tests replaces nothing here.
mkdir -p "$target/quick"
[ "$target/debug/$program" -ef "$target/quick/$program" ] || ln -f "$target/debug/$program" "$target/quick/$program"
