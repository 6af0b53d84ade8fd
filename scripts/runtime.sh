#!/usr/bin/env bash
# Puts what a node needs into <build folder>/runtime/bin: containerd with its shim and
# ctr, runc, the CNI plugins, kubectl, and crictl where a package has it. A program that
# this machine has in a good version is linked; the others are unpacked from packages,
# beside the system and not into it, so root is not needed. Does nothing where all is
# there. Fails with one line that names what it could not get.
. "$(dirname "$0")/common.sh"

bin="$BUILD/runtime/bin"
newer_suite="${SKIFF_RUNTIME_SUITE:-sid}"
# shellcheck disable=SC1091 # the machine's file
own_suite="$(. /etc/os-release 2>/dev/null && echo "${VERSION_CODENAME:-}")" || own_suite=
components=(containerd runc cni kubectl)

# The programs of a component; the first one answers for its version.
programs() {
    case $1 in
    containerd) echo containerd containerd-shim-runc-v2 ctr ;;
    cni) echo host-local bridge loopback portmap bandwidth macvlan ipvlan static ;;
    *) echo "$1" ;;
    esac
}

debian_package() {
    case $1 in
    cni) echo containernetworking-plugins ;;
    crictl) echo cri-tools ;;
    *) echo "$1" ;;
    esac
}

# The oldest version that serves every feature: image volumes need containerd 2.1, user
# namespaces runc 1.2. Older ones are taken only when nothing newer can be had.
good_version() {
    case $1 in
    containerd) echo 2.1 ;;
    runc) echo 1.2 ;;
    kubectl) echo 1.35 ;;
    *) echo 0 ;;
    esac
}

# Prints the version of component $1 in folder $2; fails unless it is complete and runs here.
version_in() {
    local name first='' text
    for name in $(programs "$1"); do
        [ -x "$2/$name" ] || return 1
        first="${first:-$2/$name}"
    done
    # A script of that name is a wrapper, which may run anything.
    [ "$(head -c 4 "$first" | tail -c 3)" = ELF ] || return 1
    case $1 in
    kubectl)
        text="$(timeout 20 "$first" version --client 2>/dev/null)" || return 1
        # Cloud SDKs install a dispatcher under this name.
        [[ $text != *dispatcher* ]] || return 1
        ;;
    *) text="$(timeout 20 "$first" --version 2>&1 </dev/null)" || return 1 ;;
    esac
    if [[ $text =~ [\ v]([0-9]+\.[0-9]+(\.[0-9]+)?) ]]; then echo "${BASH_REMATCH[1]}"; else echo 0; fi
}

have() {
    local name
    for name in $(programs "$1"); do
        [ -x "$bin/$name" ] || return 1
    done
}

missing() {
    local component
    for component in "${components[@]}"; do
        have "$component" || echo "$component"
    done
}

# take <link|copy> <component> <oldest version> <folder>...: from the first folder that serves.
take() {
    local how="$1" component="$2" oldest="$3" folder version name
    shift 3
    have "$component" && return
    for folder in "$@"; do
        [ "$folder" -ef "$bin" ] && continue
        version="$(version_in "$component" "$folder")" || continue
        [ "$(printf '%s\n' "$oldest" "$version" | sort -V | head -n 1)" = "$oldest" ] || continue
        for name in $(programs "$component"); do
            # By rename, so that an interrupted run leaves no half-written program.
            rm -f "$bin/.new"
            if [ "$how" = link ]; then ln -s "$folder/$name" "$bin/.new"; else cp "$folder/$name" "$bin/.new"; fi
            mv -f "$bin/.new" "$bin/$name"
        done
        # Distributions build the CNI plugins without their version.
        [[ $version != 0* ]] || version=
        say "$component${version:+ $version} in $bin"
        return
    done
}

from_machine() { # <good|any>
    local component oldest folder folders=() path
    IFS=: read -ra path <<<"$PATH"
    for folder in "${path[@]}" /usr/local/sbin /usr/sbin /opt/cni/bin /usr/lib/cni /usr/libexec/cni; do
        [[ $folder != /* ]] || folders+=("$folder")
    done
    for component in "${components[@]}" crictl; do
        oldest=0
        [ "$1" = any ] || oldest="$(good_version "$component")"
        take link "$component" "$oldest" "${folders[@]}"
    done
}

from_conda() { # <component> <package>
    have "$1" && return
    command -v micromamba >/dev/null 2>&1 || return 0
    # The program finds its libraries in this folder, so the folder stays.
    local prefix="$BUILD/runtime/conda-$1"
    rm -rf "$prefix"
    say "installing $2 from conda-forge"
    if micromamba create -q -y -r "$work/mamba" -p "$prefix" --override-channels -c conda-forge "$2" >"$work/log" 2>&1; then
        take link "$1" 0 "$prefix/bin"
    fi
    have "$1" || rm -rf "$prefix"
}

from_debian() { # <suite>
    local component wanted
    mapfile -t wanted < <(missing)
    [ ${#wanted[@]} -gt 0 ] && [ -n "$1" ] || return 0
    read_suite "$1" || return 0
    have crictl || wanted+=(crictl)
    for component in "${wanted[@]}"; do
        # Debian 12 has kubectl under an older name.
        unpack_from_read_suite "$(debian_package "$component")" 2>/dev/null ||
            { [ "$component" = kubectl ] && unpack_from_read_suite kubernetes-client 2>/dev/null; } || continue
        take copy "$component" 0 "$work"/unpacked/usr/{bin,sbin,lib/cni,libexec/cni}
    done
}

[ -n "$(missing)" ] || exit 0

mkdir -p "$bin"
# One at a time: several test programs may ask at once.
if command -v flock >/dev/null 2>&1; then
    exec 9>"$BUILD/runtime/lock"
    flock -w 900 9 || die "another run has held $BUILD/runtime/lock for 15 minutes"
    [ -n "$(missing)" ] || exit 0
fi
work="$(mktemp -d "$BUILD/runtime/new.XXXXXX")"
trap 'rm -rf "$work"' EXIT
. "$ROOT/tests/debian.sh"

from_machine good
# A newer suite's runc needs that suite's C library; its Go programs run as unpacked.
from_conda runc runc
from_debian "$newer_suite"
from_conda kubectl kubernetes-client
from_machine any
[ "$own_suite" = "$newer_suite" ] || from_debian "$own_suite"

mapfile -t absent < <(missing)
if [ ${#absent[@]} -gt 0 ]; then
    packages=()
    for component in "${absent[@]}"; do packages+=("$(debian_package "$component")"); done
    die "could not get ${packages[*]}: install with your package manager, or put the programs into $bin"
fi
