#!/bin/sh
# Runs run.py with PyYAML, which is installed from PyPI into the build folder once. With --install it does only that.
set -eu

here=$(dirname "$0")
python=$("$here/../../scripts/need.sh" pyyaml python)
[ "${1:-}" = --install ] || exec "$python" -B "$here/run.py" "$@"
