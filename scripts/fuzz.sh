#!/usr/bin/env bash
# Coverage-guided fuzzing of the decoders with libFuzzer, on stable Rust.
#
#     scripts/fuzz.sh [TARGET] [SECONDS]
#
# TARGET is yaml, json, protobuf, patch, selector, cel or all (the default); each runs for SECONDS (600).
# Corpora and failing inputs stay in the build folder. Needs a C++ compiler.

# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

ALL=(yaml json protobuf patch selector cel)
target="${1:-all}"
seconds="${2:-600}"
case " ${ALL[*]} all " in
*" $target "*) ;;
*) die "unknown target \"$target\": expected one of ${ALL[*]} or all" ;;
esac
[[ "$seconds" =~ ^[1-9][0-9]*$ ]] || die "SECONDS must be a positive number, not \"$seconds\""
targets=("$target")
[ "$target" != all ] || targets=("${ALL[@]}")

work="$BUILD/fuzz"
host="$(rustc -vV | sed -n 's/^host: //p')"
say "building the fuzzer"
# With --target the flags do not reach build scripts, which have no libFuzzer to link against.
RUSTFLAGS="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
-Cllvm-args=-sanitizer-coverage-trace-compares" \
    cargo build --manifest-path "$ROOT/tests/fuzz/libfuzzer/Cargo.toml" --target "$host" --target-dir "$work/target"

for target in "${targets[@]}"; do
    say "fuzzing $target for $seconds s; failing inputs are saved in $work/failures"
    mkdir -p "$work/corpus/$target" "$work/failures"
    SKIFF_FUZZ_TARGET="$target" SKIFF_FUZZ_CORPUS="$work/corpus/$target" \
        "$work/target/$host/debug/skiff-libfuzzer" "$work/corpus/$target" -max_total_time="$seconds" \
        -max_len=8192 -rss_limit_mb=1024 -timeout=60 -print_final_stats=1 -artifact_prefix="$work/failures/$target-"
done
