#!/usr/bin/env bash
# For `test.sh`. As cargo's runner, with --note, writes down how to start a test program. Given the
# name of one (package.program), runs it, unless it has run. What it prints comes in one piece when it
# has ended. After a failure no other one begins, unless SKIFF_TEST_ALL is set.
#
# Unless SKIFF_SOAK=1, the run is short: tests with `_soak` in their path are left out, and the others
# get the settings below. A variable that is set already stays as it is.
set -u

# A program of the short run that takes longer hangs, as MySQL does on a full disk.
LIMIT=30m

# Seeds, rounds and durations of the short run of program $1; the tests' own defaults are the soak's.
short_settings() {
    case $1 in
    skiff.etcd)
        echo SKIFF_CRASH_SECONDS=15 SKIFF_CORRUPTION_ROUNDS=12 SKIFF_KUBERNETES_OBJECTS=10000
        echo SKIFF_DIFF_SEQUENCES=250 SKIFF_DIFF_SQL_BLOCKS=1 SKIFF_GATEWAY_REQUESTS=800
        ;;
    skiff.node) echo SKIFF_LARGE_SEED=1 SKIFF_LARGE_CASES=1 ;;
    skiff.sql) echo SKIFF_CRASH_SQL_SECONDS=6 SKIFF_MIGRATE_TARGETS=1 ;;
    # The second renewal comes after the first certificates have expired.
    skiff.server) echo SKIFF_RENEWALS=2 SKIFF_RESET_KILLS=3 SKIFF_START_ORDERS=2 ;;
    jepsen-tests.smoke) echo SKIFF_JEPSEN_SECONDS=8 ;;
    jepsen-tests.checkers) echo PROPTEST_CASES=1000 ;;
    skiff-raft.simulation) echo SKIFF_SIM_SEEDS=6 ;;
    skiff-raft.skiff_raft) echo PROPTEST_CASES=150 ;;
    skiff-store.skiff_store | skiff-kine-api.api) echo PROPTEST_CASES=48 ;;
    *.interleavings) echo SKIFF_SHUTTLE_RUNS=400 ;;
    esac
}

if [ "$1" = --note ]; then
    shift
    file="${1##*/}"
    note="$SKIFF_TEST_RUN/programs/$CARGO_PKG_NAME.${file%-*}"
    # A library and a binary may have one name.
    while [ -e "$note" ]; do note+=+; done
    {
        for variable in $(compgen -e | grep -E '^(CARGO$|CARGO_(PKG|MANIFEST|BIN_EXE)_|LD_LIBRARY_PATH$|OUT_DIR$)'); do
            printf 'export %s=%q\n' "$variable" "${!variable}"
        done
        printf 'cd %q && exec' "$PWD"
        printf ' %q' "$@"
        [ "${SKIFF_SOAK:-}" = 1 ] || printf ' --skip=_soak'
    } >"$note"
    exit
fi

name="$1"
note="$SKIFF_TEST_RUN/programs/$name"
mine="$SKIFF_TEST_RUN/$name"
if [ ! -e "$note" ] || [ -e "$SKIFF_TEST_RUN/failed" ] || ! mkdir "$mine" 2>/dev/null; then
    exit 0
fi
if [ "${SKIFF_SOAK:-}" != 1 ]; then
    for setting in $(short_settings "$name"); do
        variable="${setting%%=*}"
        [ -n "${!variable:-}" ] || export "${setting?}"
    done
fi
# Their tests mostly wait, for pods or for servers.
case $name in
skiff.node | skiff.network | skiff.addons) export RUST_TEST_THREADS="${RUST_TEST_THREADS:-8}" ;;
skiff.server | skiff.etcd | skiff.sql) export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(($(nproc) + 2))}" ;;
# Each of its tests has five nodes.
jepsen-tests.whole_cluster) export RUST_TEST_THREADS=1 ;;
esac
printf '==> %s started\n' "$name" >&2
[ "${SKIFF_SOAK:-}" != 1 ] || LIMIT=0
timeout --foreground "$LIMIT" bash "$note" >"$mine/output" 2>&1
status=$?
[ "$status" != 124 ] || printf '\nerror: %s was ended after %s\n' "$name" "$LIMIT" >>"$mine/output"
failed=$((status != 0))
[ "$failed" = 0 ] || [ -n "${SKIFF_TEST_ALL:-}" ] || touch "$SKIFF_TEST_RUN/failed"
exec 9>"$SKIFF_TEST_RUN/lock"
flock 9
printf '\n==> %s, after %d:%02d\n' "$name" $((SECONDS / 60)) $((SECONDS % 60))
cat "$mine/output"
[ "$failed" = 0 ] || awk -v name="$name" '
    /^---- .* stdout ----$/ { test = $2 }
    /^thread .* panicked at / { place = $NF; getline; if (test) printf "%s %s: %s %.300s\n", name, test, place, $0; test = "" }
' "$mine/output" >>"$SKIFF_TEST_RUN/panics"
rm "$mine/output"
echo "$SECONDS $name $failed" >>"$SKIFF_TEST_RUN/times"
exit "$failed"
