#!/usr/bin/env bash
# Cargo's runner (.cargo/config.toml), and that of test.sh: run-test.sh PROGRAM [ARGUMENT...]
#
# Runs a test program as root, or as the root of a user namespace, so that it can make hosts of namespaces. Reports as
# skipped each test that has recorded a missing need (tests/support/src/needs.rs). Other programs are run as they are.
set -u

[[ $1 =~ /deps/([^/]+)-[0-9a-f]{16}$ && " $* " != *" --bench "* ]] || exec "$@"
name="${CARGO_PKG_NAME:-}.${BASH_REMATCH[1]}"

# For test.sh, which starts the programs in an order of its own.
if [ -n "${SKIFF_TEST_NOTES:-}" ]; then
    note="$SKIFF_TEST_NOTES/$name"
    # A library and a binary may have one name.
    while [ -e "$note" ]; do note+=+; done
    {
        for variable in $(compgen -e | grep -E '^(CARGO$|CARGO_(PKG|MANIFEST|BIN_EXE)_|LD_LIBRARY_PATH$|OUT_DIR$)'); do
            printf 'export %s=%q\n' "$variable" "${!variable}"
        done
        printf 'cd %q && exec %q %q "$@"\n' "$PWD" "$0" "$1"
    } >"$note"
    exit
fi

# A test program holds a lock file for each port that it has handed out.
OPEN_FILES=8192
if [ "$(ulimit -Sn)" != unlimited ] && [ "$(ulimit -Sn)" -lt "$OPEN_FILES" ]; then
    ulimit -Sn "$OPEN_FILES" 2>/dev/null || ulimit -Sn "$(ulimit -Hn)"
fi
# Their tests mostly wait, for pods or for servers.
case $name in
skiff.node | skiff.network | skiff.addons) export RUST_TEST_THREADS="${RUST_TEST_THREADS:-8}" ;;
skiff.server | skiff.etcd | skiff.sql | skiff.uses | skiff-controllers.controllers | skiff-raft.cluster | skiff-raft.sockets)
    export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(($(nproc) + 2))}"
    ;;
# Each of their tests has five hosts or more.
jepsen-tests.whole_cluster | jepsen-tests.sql_failover) export RUST_TEST_THREADS=1 ;;
esac

SKIFF_TEST_SKIPS="$(mktemp)"
export SKIFF_TEST_SKIPS
trap 'rm -f "$SKIFF_TEST_SKIPS"' EXIT

# How much of test $1 did not run, `all` or `part`, and what it needs; fails if it has recorded nothing.
record_of() {
    [ -s "$SKIFF_TEST_SKIPS" ] || return 1
    TEST="$1" awk -F'\t' '$1 == ENVIRON["TEST"] && (!found || $2 == "all") { found = $2 " " $3 }
        END { print found; exit !found }' "$SKIFF_TEST_SKIPS"
}
was_ended() { [[ $(record_of "$1") == all\ * ]]; }

# Copies libtest's output, with the skipped tests taken out of its failures and counts. Succeeds if no other has failed.
report() {
    local line record hidden='' result='' ended=0 in_part=0
    local outcome='^test ([^ ]+) \.\.\. (ok|FAILED)$' output='^---- (.+) stdout ----$' listed='^    ([^ ]+)$'
    local counts='^test result: [a-zA-Z]+\. ([0-9]+) passed; ([0-9]+) failed; (.*)$'
    while IFS= read -r line || [ -n "$line" ]; do
        if [ ! -s "$SKIFF_TEST_SKIPS" ]; then
            :
        elif [[ $line =~ $outcome ]] && record="$(record_of "${BASH_REMATCH[1]}")"; then
            case "${BASH_REMATCH[2]} ${record%% *}" in
            "FAILED all") line="${line% *} skipped, needs ${record#* }" ended=$((ended + 1)) ;;
            "ok "*) line="${line% *} skipped in part, needs ${record#* }" in_part=$((in_part + 1)) ;;
            esac
        elif [[ $line =~ $output ]]; then
            if was_ended "${BASH_REMATCH[1]}"; then hidden=1; else hidden=; fi
        elif [ "$line" = failures: ]; then
            hidden=
            continue
        elif [[ $line =~ $listed ]] && was_ended "${BASH_REMATCH[1]}"; then
            continue
        elif [[ ! $hidden && $line =~ $counts ]]; then
            if [ "${BASH_REMATCH[2]}" = "$ended" ]; then result=ok; else result=FAILED; fi
            line="test result: $result. $((BASH_REMATCH[1] - in_part)) passed; $((BASH_REMATCH[2] - ended)) failed;"
            line+=" $((ended + in_part)) skipped; ${BASH_REMATCH[3]}"
        fi
        [ -n "$hidden" ] || printf '%s\n' "$line"
    done
    [ "$result" = ok ]
}

"${0%/*}/as-root.sh" "$@" | report
statuses=("${PIPESTATUS[@]}")
# 101 is libtest's own code for failed tests.
[ "${statuses[*]}" != "101 0" ] || exit 0
exit "${statuses[0]}"
