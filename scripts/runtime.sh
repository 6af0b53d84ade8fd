#!/usr/bin/env bash
# Puts what a node needs into <build folder>/runtime/bin: containerd with its shim and ctr, runc, the CNI plugins,
# kubectl, and crictl where the machine has it. tests/needs.txt says where each comes from. Fails with what it could
# not get, and links the rest all the same.
# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

bin="$BUILD/runtime/bin"
mkdir -p "$bin"
exec 7>"$BUILD/runtime/lock"
flock -w 900 7 || die "another run has held $BUILD/runtime/lock for 15 minutes"
missing=()
for name in containerd runc cni kubectl crictl; do
    if ! found="$("$ROOT/scripts/need.sh" "$name" 7>&-)"; then
        [ "$name" = crictl ] || missing+=("$found")
        continue
    fi
    for link in "$found"/*; do
        program="$(readlink "$link")"
        [ ! "$bin/${link##*/}" -ef "$program" ] || continue
        # An unpacked program stands alone, so the directory can be copied. Others find libraries beside themselves.
        case $program in
        "$BUILD"/tools/*/debian/*) ln -f "$program" "$bin/.new" ;;
        *) ln -sf "$program" "$bin/.new" ;;
        esac
        mv -f "$bin/.new" "$bin/${link##*/}"
    done
done
[ ${#missing[@]} = 0 ] || die "$(printf '%s\n' "the container runtime is incomplete" "${missing[@]}")"
