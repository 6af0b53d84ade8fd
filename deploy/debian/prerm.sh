#!/bin/sh
# A removal stops the services and the pods; an upgrade stops nothing.
set -eu

[ "$1" = remove ] || exit 0
if [ -d /run/systemd/system ]; then
    /usr/bin/skiff-killall.sh
    systemctl --quiet disable skiff.service skiff-agent.service
fi
