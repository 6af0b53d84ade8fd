#!/usr/bin/env bash
# Cargo's wrapper around rustc for the workspace's crates. Test programs are compiled without optimisation, also those
# of a crate that the dev profile optimises: cargo has no setting per target. Cargo does not notice a change of this
# file; `cargo clean -p CRATE` applies it. Not sh: dash drops variables such as CARGO_BIN_EXE_jepsen-tests.

case ${CARGO_CRATE_NAME:-} in
# Simulations, interleavings and property tests compute, and tests of depth limits need the product's stack frames.
simulation | interleavings | checkers | skiff_store | skiff_cel | skiff_schema | skiff_apimachinery) ;;
*) case " $* " in *" -C opt-level=1 "*"--test "*) exec "$@" -C opt-level=0 ;; esac ;;
esac
exec "$@"
