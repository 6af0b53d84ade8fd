#!/bin/sh
# Runs run.py with PyYAML, which is installed from PyPI into the build folder once. With --install it does only that.
set -eu

venv=${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}/differential
if ! "$venv/bin/python" -c 'import yaml' 2> /dev/null; then
    python3 -m venv --clear "$venv"
    "$venv/bin/python" -m pip -q install PyYAML==6.0.3
fi
[ "${1:-}" = --install ] || exec "$venv/bin/python" -B "$(dirname "$0")/run.py" "$@"
