#!/usr/bin/env bash
# quick.sh PROGRAM [cargo flag...]: builds <target directory>/quick/PROGRAM, without assertions and failpoints.
#
# Cargo shares nothing between profiles, so this is the tests' profile, changed by .cargo/quick.toml for our own
# crates, in the tests' build directory. With --workspace the dependencies also have the tests' features.
. "$(dirname "$0")/common.sh"

program="$1"
shift
cd "$ROOT"
target="${CARGO_TARGET_DIR:-$BUILD/target}"
CARGO_BUILD_BUILD_DIR="${CARGO_BUILD_BUILD_DIR:-$target}" \
    cargo build "$@" --config .cargo/quick.toml --target-dir "$target/quick" --workspace --bin "$program"
# A hard link: programs look for others beside themselves.
ln -f "$target/quick/debug/$program" "$target/quick/$program"
