#!/usr/bin/env bash
# Fetches and builds the outside programs of the tests, so that `make test-build` can do it beside the compiler. Each
# test also asks for what it needs, and says why it cannot be had: a failure here ends nothing.
set -u
cd "$(dirname "$0")" || exit

get() { "$@" >/dev/null || echo "==> continuing without: $*" >&2; }

get ../scripts/runtime.sh
get ../scripts/mysql.sh
for tool in oracle kubectl kubernetes coredns traefik promtool moto; do get sh "$tool.sh"; done
get differential/run.sh --install
# Go compiles this tool at its first use.
get go tool -n pprof
for client in python node patroni go rust kubernetes-{python,go,rust}; do get bash clients/prepare.sh "$client"; done
