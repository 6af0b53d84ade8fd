#!/bin/sh
# Installs upstream's kube-apiserver, kube-controller-manager and kube-scheduler, and Helm, from conda-forge into
# <build folder>/kubernetes/bin. Does nothing when they are there.
set -eu

exec sh "$(dirname "$0")/conda.sh" kubernetes kubernetes-server=1.34.3 kubernetes-helm=4
