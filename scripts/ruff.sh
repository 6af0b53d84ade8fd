#!/usr/bin/env bash
# Lints the Python files with ruff.

# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

ruff="$("$ROOT/scripts/need.sh" ruff ruff)"
cd "$ROOT"
# The scenarios of the clients are older than this check.
"$ruff" check --no-cache --extend-exclude tests/clients .
