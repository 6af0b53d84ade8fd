#!/bin/sh
# conda.sh NAME PACKAGE...: installs packages of conda-forge into <build folder>/NAME. Does nothing when they are there.
set -eu

prefix=${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}/$1
shift
mkdir -p "$(dirname "$prefix")"
# Several tests may ask at once.
exec 9> "$prefix.lock"
flock -w 900 9
[ ! -e "$prefix/installed" ] || exit 0

if ! micromamba=$(command -v micromamba); then
    [ "$(uname -m)" = x86_64 ] || { echo "install micromamba to get $* from conda-forge" >&2; exit 1; }
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    curl -sSfL --connect-timeout 20 -o "$work/package" https://conda.anaconda.org/conda-forge/linux-64/micromamba-2.0.5-0.tar.bz2
    echo "bfc2e3a414d651af7508c49998a12b5cf3c7029d56c5ef37c9a3248cd7faef78  $work/package" | sha256sum -c --quiet
    # Python reads bzip2, which tar needs a program for.
    python3 -m tarfile -e "$work/package" "$work"
    micromamba=$work/bin/micromamba
fi
rm -rf "$prefix"
"$micromamba" create -q -y -p "$prefix" --override-channels -c conda-forge "$@" >&2
touch "$prefix/installed"
