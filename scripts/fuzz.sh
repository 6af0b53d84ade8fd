#!/usr/bin/env bash
# Coverage-guided fuzzing of the decoders with libFuzzer, on stable Rust.
#
#     scripts/fuzz.sh [TARGET] [SECONDS]
#
# TARGET is one of those below, several with commas, or all (the default); each gets SECONDS (300) of CPU time.
# Corpora and failing inputs stay in the build folder. Needs a C++ compiler.

# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

ALL=(yaml json protobuf patch selector cel spdy tunnel logs bbolt wal registries)
IFS=, read -ra targets <<<"${1:-all}"
seconds="${2:-300}"
[ "${targets[*]}" != all ] || targets=("${ALL[@]}")
for target in "${targets[@]}"; do
    [[ " ${ALL[*]} " == *" $target "* ]] || die "unknown target \"$target\": expected one of ${ALL[*]} or all"
done
[[ "$seconds" =~ ^[1-9][0-9]*$ ]] || die "SECONDS must be a positive number, not \"$seconds\""

work="$BUILD/fuzz"
host="$(rustc -vV | sed -n 's/^host: //p')"
say "building the fuzzer"
# With --target the flags do not reach build scripts, which have no libFuzzer to link against.
RUSTFLAGS="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
-Cllvm-args=-sanitizer-coverage-trace-compares" \
    cargo build --manifest-path "$ROOT/tests/fuzz/libfuzzer/Cargo.toml" --target "$host" --target-dir "$work/target"

# cpu_seconds <pid>: fails once the process has ended.
cpu_seconds() {
    awk -v hz="$(getconf CLK_TCK)" '{ print int(($14 + $15) / hz) }' "/proc/$1/stat" 2>/dev/null
}

trap 'jobs -pr | xargs -r kill' EXIT
# Some targets write each input to a file.
[ ! -w /dev/shm ] || export TMPDIR=/dev/shm
for target in "${targets[@]}"; do
    say "fuzzing $target for $seconds CPU-seconds; failing inputs are saved in $work/failures"
    mkdir -p "$work/corpus/$target" "$work/failures"
    max_len=8192
    [ "$target" != bbolt ] || max_len=40960
    SKIFF_FUZZ_TARGET="$target" SKIFF_FUZZ_CORPUS="$work/corpus/$target" \
        "$work/target/$host/debug/skiff-libfuzzer" "$work/corpus/$target" -max_len=$max_len \
        -rss_limit_mb=1024 -timeout=60 -print_final_stats=1 -artifact_prefix="$work/failures/$target-" &
    fuzzer=$!
    # libFuzzer's own limit counts elapsed time, of which a busy machine gives it only a part. SIGUSR1 ends it cleanly.
    while used="$(cpu_seconds $fuzzer)"; do
        if [ "$used" -ge "$seconds" ]; then
            kill -USR1 $fuzzer
            break
        fi
        sleep 1
    done
    wait $fuzzer
done
