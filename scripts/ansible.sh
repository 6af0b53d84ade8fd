#!/usr/bin/env bash
# Installs ansible-core and its linters from PyPI into <build folder>/ansible, once. With `lint`, then checks
# the collection in deploy/ansible and its tests.

# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

PACKAGES=(ansible-core==2.19.15 ansible-lint==26.11.0 mypy==2.5.0 types-PyYAML==6.0.12.20250915)
venv="$BUILD/ansible"
mkdir -p "$BUILD"
exec 9>"$venv.lock"
flock -w 900 9 || die "another run has held $venv.lock for 15 minutes"
if [ "$(cat "$venv/version" 2>/dev/null)" != "${PACKAGES[*]}" ]; then
    say "installing ${PACKAGES[*]}"
    python3 -m venv --clear "$venv"
    "$venv/bin/python" -m pip -q install "${PACKAGES[@]}"
    echo "${PACKAGES[*]}" >"$venv/version"
fi
exec 9>&-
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
