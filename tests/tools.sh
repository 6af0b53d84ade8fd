#!/usr/bin/env bash
# tools.sh test|test-all: fetches and builds the outside programs of those tests, so that make can do it beside the
# compiler. Each test also asks for what it needs, and says why it cannot be had: a failure here ends nothing.
set -u
cd "$(dirname "$0")" || exit

../scripts/need.sh --fetch test "$1"
[ "$1" = test-all ] || exit 0
# Go compiles this tool at its first use.
if go="$(../scripts/need.sh go go)"; then "$go" tool -n pprof >/dev/null; fi
for client in python node patroni go rust kubernetes-{python,go,rust}; do
    bash clients/prepare.sh "$client" >/dev/null || echo "==> continuing without the client $client" >&2
done
