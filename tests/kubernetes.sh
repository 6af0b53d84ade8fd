#!/bin/sh
# Installs upstream's kube-apiserver, kube-controller-manager and kube-scheduler, and Helm, from conda-forge into
# <build folder>/kubernetes/bin. Does nothing when they are there.
set -eu

prefix=${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}/kubernetes
mkdir -p "$(dirname "$prefix")"
# Several tests may ask at once.
exec 9> "$prefix.lock"
flock -w 900 9
[ ! -e "$prefix/installed" ] || exit 0

if ! command -v micromamba > /dev/null; then
    echo "kubernetes: micromamba is not installed; see https://mamba.readthedocs.io" >&2
    exit 1
fi
rm -rf "$prefix"
micromamba create -q -y -p "$prefix" --override-channels -c conda-forge kubernetes-server=1.34.3 kubernetes-helm=4 >&2
touch "$prefix/installed"
