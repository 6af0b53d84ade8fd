#!/usr/bin/env bash
# Runs the compiled tests, two programs at a time: most of them wait for servers that they have
# started. Arguments are passed on to cargo: with --no-fail-fast all run, whatever fails. TEST_LANES=1
# runs one after the other. SKIFF_SOAK=1 runs soaks and matrices in full; see `run-test.sh`.
# TEST_BESIDE is a command to run meanwhile at the lowest priority, which must succeed too.
#
# Cargo has its own order, so it only notes how to start each program, and the lanes start
# them. `make test` sets what cargo needs to know.
. "$(dirname "$0")/common.sh"

# These keep all processors busy, and run with nothing beside them.
ALONE=(skiff.etcd_load skiff.node skiff.network skiff.addons skiff.nested jepsen-tests.whole_cluster)
# These take longest and begin first, so that no lane is left with one of them at the end.
FIRST=(skiff.server skiff.etcd skiff-sql.store skiff.sql jepsen-tests.smoke skiff-raft.{simulation,cluster})
# A test program holds a lock file for each port that it has handed out.
OPEN_FILES=8192
# The nodes of `nested` take most: each unpacks an image of the binary.
FREE_GIB=10

cd "$ROOT"
lanes="${TEST_LANES:-2}"
[ "$lanes" -ge 1 ] || die "TEST_LANES must be a positive number, not $lanes"
free="$(df -Pk "${TMPDIR:-/tmp}" | awk 'NR == 2 { print int($4 / 1048576) }')"
[ "$free" -ge "$FREE_GIB" ] ||
    die "the tests need $FREE_GIB GiB in ${TMPDIR:-/tmp}, which has $free; set TMPDIR, or make room (make prune)"
SKIFF_TEST_RUN="$(mktemp -d "${TMPDIR:-/tmp}/skiff-tests-XXXXXX")"
export SKIFF_TEST_RUN
trap 'rm -rf "$SKIFF_TEST_RUN"' EXIT
case " $* " in *" --no-fail-fast "*) export SKIFF_TEST_ALL=1 ;; esac
if [ "$(ulimit -Sn)" != unlimited ] && [ "$(ulimit -Sn)" -lt "$OPEN_FILES" ]; then
    ulimit -Sn "$OPEN_FILES" 2>/dev/null || ulimit -Sn "$(ulimit -Hn)"
fi

programs="$SKIFF_TEST_RUN/programs"
mkdir "$programs"
cargo test "$@" --workspace --tests --config "target.'cfg(unix)'.runner = ['$ROOT/scripts/run-test.sh', '--note']" \
    2> >(grep --line-buffered -vE '^ +(Finished|Running) ' >&2)
noted=("$programs"/*)
[ -e "${noted[0]}" ] || die "cargo reported no test binaries"
printf '%q ' cargo test "$@" --workspace --doc >"$programs/workspace.doc"

# run <lanes> <program>...: those that exist and have not run yet.
run() {
    printf '%s\0' "${@:2}" | xargs -0 -n 1 -P "$1" "$ROOT/scripts/run-test.sh" || failed=1
}
failed=0
# First, since it needs cargo's lock, which the command beside the tests may hold for long.
run 1 workspace.doc
nice -n 19 bash -c "${TEST_BESIDE:-}" >"$SKIFF_TEST_RUN/beside" 2>&1 &
beside=$!
run 1 "${ALONE[@]}"
run "$lanes" "${FIRST[@]}" "${noted[@]##*/}"
beside_status=0
wait "$beside" || beside_status=$?
cat "$SKIFF_TEST_RUN/beside"

say "slowest test binaries (total time $((SECONDS / 60)) min $((SECONDS % 60)) s):"
sort -rn "$SKIFF_TEST_RUN/times" | awk 'NR <= 20 { printf "%6d s  %s%s\n", $1, $2, $3 ? "  FAILED" : "" }' >&2
# Last, for whoever has only the end of the output.
[ ! -s "$SKIFF_TEST_RUN/panics" ] || head -n 10 "$SKIFF_TEST_RUN/panics" >&2
[ "$failed" = 0 ] ||
    die "tests failed in $(awk '$3 { printf "%s ", $2 }' "$SKIFF_TEST_RUN/times")(see their output above)"
[ "$beside_status" = 0 ] || die "$TEST_BESIDE failed (see its output above)"
