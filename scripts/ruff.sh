#!/usr/bin/env bash
# Lints the Python files with ruff, which is installed from PyPI into the build folder once.

# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

VERSION=0.17.8
venv="$BUILD/ruff"
if [ "$("$venv/bin/ruff" --version 2>/dev/null)" != "ruff $VERSION" ]; then
    say "installing ruff $VERSION"
    python3 -m venv --clear "$venv"
    "$venv/bin/python" -m pip -q install "ruff==$VERSION"
fi
cd "$ROOT"
# The scenarios of the clients are older than this check.
"$venv/bin/ruff" check --no-cache --extend-exclude tests/clients .
