#!/usr/bin/env bash
# Removes from the tests' build what the present commit does not use. Cargo removes nothing: each change of the
# dependencies leaves gigabytes of old programs behind. Arguments are passed on to cargo; the tests must be built.
. "$(dirname "$0")/common.sh"

# What rustc keeps of a crate to compile it again sooner; a crate that nobody changes does without.
INCREMENTAL_MINUTES=360

cd "$ROOT"
debug="${CARGO_TARGET_DIR:?run this by make prune}/debug"
# Files end in a hash of how they were built. The programs of packages are reported by a second name, a hard link.
used="$(cargo test "$@" --workspace --tests --no-run --quiet --message-format=json | grep -oE -- '-[0-9a-f]{16}[".]' | tr -d '".' | sort -u)"
find "$debug/deps" -maxdepth 1 -type f -links 1 \( -name '*.rlib' -o -name '*.o' -o ! -name '*.*' \) |
    { grep -vFf <(echo "$used") || true; } | xargs -r -d '\n' rm -f
[ ! -d "$debug/incremental" ] ||
    find "$debug/incremental" -mindepth 1 -maxdepth 1 -mmin "+$INCREMENTAL_MINUTES" -exec rm -rf {} +
