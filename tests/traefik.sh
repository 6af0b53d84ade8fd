#!/bin/sh
# Installs Traefik from conda-forge into <build folder>/traefik/bin. Does nothing when it is there.
set -eu

exec sh "$(dirname "$0")/conda.sh" traefik 'traefik=3.7'
