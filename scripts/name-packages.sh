#!/usr/bin/env bash
# Cargo's wrapper around rustc for all crates. It names the system packages that a build script is about to miss, which
# itself reports only a library or a linker. Whoever sets LIBCLANG_PATH has a toolchain that deps.sh may not know.
if [[ ${CARGO_CRATE_NAME:-} == build_script_build && -z ${LIBCLANG_PATH:-} ]] &&
    { [ "${CARGO_PKG_NAME:-}" = librocksdb-sys ] || [[ ! $(type -P cc) && " $* " != *" linker="* ]]; }; then
    missing="$("${0%/*}/deps.sh" --check 2>&1)" || { echo "$missing" >&2 && exit 1; }
fi
exec "$@"
