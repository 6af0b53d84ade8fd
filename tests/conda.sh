#!/bin/sh
# conda.sh NAME PACKAGE...: installs packages of conda-forge into <build folder>/NAME. Does nothing when they are there.
set -eu

build=${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}
prefix=$build/$1
shift
mkdir -p "$(dirname "$prefix")"
# Several tests may ask at once, and all share micromamba and its cache.
exec 9> "$build/conda.lock"
flock -w 900 9
[ ! -e "$prefix/installed" ] || exit 0

download_micromamba() {
    case $(uname -m) in
    x86_64) platform=linux-64 sum=8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd ;;
    aarch64) platform=linux-aarch64 sum=e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f ;;
    *) echo "install micromamba to get $* from conda-forge" >&2 && exit 1 ;;
    esac
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    curl -sSfL --connect-timeout 20 -o "$work/package" "https://conda.anaconda.org/conda-forge/$platform/micromamba-2.9.0-0.tar.bz2"
    echo "$sum  $work/package" | sha256sum -c --quiet
    # tar needs the program bzip2, and Python does not.
    tar -xjf "$work/package" -C "$work" bin/micromamba 2> /dev/null || python3 -m tarfile -e "$work/package" "$work"
    mv "$work/bin/micromamba" "$micromamba"
}

if ! micromamba=$(command -v micromamba); then
    micromamba=$build/micromamba
    [ -x "$micromamba" ] || download_micromamba "$@"
fi
rm -rf "$prefix"
"$micromamba" create -q -y -r "$build/conda" -p "$prefix" --override-channels -c conda-forge "$@" >&2
touch "$prefix/installed"
