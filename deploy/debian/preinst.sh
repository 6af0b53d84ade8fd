#!/bin/sh
# The units of install.sh would hide the package's, and both would use the same data.
set -eu

if [ "$1" = install ] && grep -qs '^# Written by install.sh of skiff' /etc/systemd/system/skiff*.service; then
    echo "skiff: install.sh has installed skiff here; upgrade with that script" >&2
    exit 1
fi
