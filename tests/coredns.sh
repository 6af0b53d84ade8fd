#!/bin/sh
# Installs CoreDNS from conda-forge into <build folder>/coredns/bin. Does nothing when it is there.
set -eu

exec sh "$(dirname "$0")/conda.sh" coredns coredns=1.8.4
