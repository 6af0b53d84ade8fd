#!/usr/bin/env bash
# Installs ansible-core and its linters from PyPI into <build folder>/tools/ansible, once. With `lint`, then checks
# the collection in deploy/ansible and its tests.

# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

python="$("$ROOT/scripts/need.sh" ansible python)"
venv="${python%/bin/python}"
[ "${1:-}" = lint ] || exit 0

cd "$ROOT"
export PATH="$venv/bin:$PATH" PYTHONDONTWRITEBYTECODE=1
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
MYPYPATH=tests/systemd:tests/packaging mypy --strict --follow-imports=silent --cache-dir="$venv/mypy-cache" \
    deploy/ansible/plugins/filter/*.py tests/ansible/*.py tests/systemd/*.py scripts/{openapi-enums,order-functions}.py
shellcheck -x deploy/ansible/roles/*/files/*.sh tests/systemd/*.sh
# A copy, laid out as an installed collection: ansible-lint writes into its project.
collection="$scratch/ansible_collections/skiff/orchestration"
mkdir -p "${collection%/*}"
cp -r deploy/ansible "$collection"
cd "$collection"
ANSIBLE_HOME="$scratch/home" ANSIBLE_COLLECTIONS_PATH="$scratch" ansible-lint --nocolor </dev/null
