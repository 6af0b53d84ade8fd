#!/usr/bin/env bash
# test.sh [--no-run] first|rest|all [CARGO_FLAG...]: builds and runs the test programs of `make test`, the others, or all.
#
# It runs two programs at a time (TEST_LANES): most of them wait for servers that they have started. After a failure no
# other begins, unless cargo's flags have --no-fail-fast. SKIFF_SOAK=1 runs soaks and matrices in full. TEST_BESIDE is a
# command to run meanwhile at the lowest priority, which must succeed too.
#
# Cargo has its own order, so it only notes how to start each program, and the lanes start them.
# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

# The programs of `make test`. Cargo selects libraries' tests only by package, and with these packages the dependencies
# have the features of the whole workspace, so that nothing is compiled twice.
FIRST_TIER=(--package={skiff,skiff-store,skiff-raft,skiff-apiserver,skiff-controllers,jepsen-tests} --lib
    --test={uses,consistency,checkers,api,controllers,cluster,log_store,sockets,transport,simulation,interleavings})
# These keep all processors busy, and run with nothing beside them.
ALONE=(skiff.etcd_load skiff.node skiff.network skiff.addons skiff.nested jepsen-tests.whole_cluster)
# These take longest and begin first, so that no lane is left with one of them at the end.
LONGEST=(skiff.server skiff.etcd skiff-sql.store skiff.sql jepsen-tests.{consistency,smoke} skiff.uses
    skiff-controllers.controllers skiff-apiserver.api skiff-raft.{simulation,cluster})
# A program of a short run that takes longer hangs, as MySQL does on a full disk.
LIMIT=30m
PROGRESS_SECONDS=30

cd "$ROOT"
no_run=
if [ "${1:-}" = --no-run ]; then no_run=1 && shift; fi
tier="${1:-}"
shift
case $tier in
first) selection=("${FIRST_TIER[@]}") ;;
rest | all) selection=(--workspace --tests) ;;
*) die "the tests are first, rest or all, not '$tier'" ;;
esac
[ -z "$no_run" ] || exec cargo test "$@" "${selection[@]}" --no-run

lanes="${TEST_LANES:-2}"
[ "$lanes" -ge 1 ] || die "TEST_LANES must be a positive number, not $lanes"
[ "${SKIFF_SOAK:-}" != 1 ] || LIMIT=0
SKIFF_TEST_RUN="$(mktemp -d "${TMPDIR:-/tmp}/skiff-tests-XXXXXX")"
run="$SKIFF_TEST_RUN" logs="$BUILD/test-logs/$tier" keep_going='' progress=''
case " $* " in *" --no-fail-fast "*) keep_going=1 ;; esac
export SKIFF_TEST_RUN LIMIT run logs keep_going
trap '[ -z "$progress" ] || kill "$progress"; rm -rf "$run"' EXIT
rm -rf "$logs"
mkdir -p "$logs" "$run"/{programs,earlier,started}
: >"$run/times"

# note DIRECTORY CARGO_ARGUMENT...
note() {
    SKIFF_TEST_NOTES="$1" cargo test "${@:2}" 2> >(grep --line-buffered -vE '^ +(Finished|Running) ' >&2)
}

# Runs program $1 unless it has run, and prints its result; all its output if it fails.
run_program() {
    local name="$1" log="$logs/$1" status=0 user system TIMEFORMAT='%0U %0S'
    if [ ! -e "$run/programs/$name" ] || [ -e "$run/failed" ] || ! mkdir "$run/started/$name" 2>/dev/null; then return; fi
    {
        time {
            timeout --foreground "$LIMIT" bash "$run/programs/$name" || status=$?
            if [ "${SKIFF_SOAK:-}" = 1 ] && [ "$name" != workspace.doc ]; then
                bash "$run/programs/$name" --ignored _soak || status=$?
            fi
        } >"$log" 2>&1
    } 2>"$run/started/$name/cpu"
    read -r user system <"$run/started/$name/cpu"
    [ "$status" != 124 ] || printf '\nerror: %s was ended after %s\n' "$name" "$LIMIT" >>"$log"
    [ "$status" = 0 ] || [ -n "$keep_going" ] || touch "$run/failed"
    exec 9>"$run/lock"
    flock 9
    echo "$SECONDS $((user + system)) $name $((status != 0))" >>"$run/times"
    [ "$status" = 0 ] || cat "$log"
    printf '==> [%d/%d] %s: %s after %d:%02d\n' "$(wc -l <"$run/times")" "$total" "$name" \
        "$(if [ "$status" = 0 ]; then echo ok; else echo FAILED; fi)" $((SECONDS / 60)) $((SECONDS % 60))
}
export -f run_program

# in_lanes LANES PROGRAM...
in_lanes() {
    # shellcheck disable=SC2016 # the inner shell expands it
    printf '%s\0' "${@:2}" | xargs -0 -n 1 -P "$1" bash -c 'run_program "$0"'
}

show_progress() {
    local started name
    while sleep "$PROGRESS_SECONDS" >/dev/null 2>&1; do
        for started in "$run"/started/*; do
            name="${started##*/}"
            [ -s "$started/cpu" ] || awk -v name="$name" '
                /^running [0-9]+ tests?$/ { count += $2 }
                /^test .* \.\.\. [a-zA-Z]/ { ended++ }
                END { printf "    %s: %d of %d tests\n", name, ended, count }' "$logs/$name" || true
        done
    done
}

note "$run/programs" "$@" "${selection[@]}"
if [ "$tier" = rest ]; then
    note "$run/earlier" "$@" "${FIRST_TIER[@]}"
    # By their contents: a library and a binary may have one name.
    for earlier in "$run"/earlier/*; do grep -lxF "$(tail -n 1 "$earlier")" "$run"/programs/* | xargs -d '\n' rm; done
fi
[ "$tier" = first ] || printf '%q ' cargo test "$@" --workspace --doc >"$run/programs/workspace.doc"
noted=("$run"/programs/*)
[ -e "${noted[0]}" ] || die "cargo reported no test binaries"
export total=${#noted[@]}

say "running $total test programs; their output is in $logs"
show_progress &
progress=$!
# First, since it needs cargo's lock, which the command beside the tests may hold for long.
in_lanes 1 workspace.doc
nice -n 19 bash -c "${TEST_BESIDE:-}" >"$run/beside" 2>&1 &
beside=$!
in_lanes 1 "${ALONE[@]}"
in_lanes "$lanes" "${LONGEST[@]}" "${noted[@]##*/}"
beside_status=0
wait "$beside" || beside_status=$?
cat "$run/beside"
[ "$beside_status" = 0 ] || echo "error: $TEST_BESIDE failed (see its output above)" >&2

say "the tests took $((SECONDS / 60)) min $((SECONDS % 60)) s"
sort -rn "$run/times" | awk -v logs="$logs" -v total="$total" -f scripts/test-summary.awk && [ "$beside_status" = 0 ]
