#!/bin/sh
# A purge deletes the settings and the default data directory.
set -eu

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
[ "$1" = purge ] || exit 0
if grep -qs '^# Written by install.sh of skiff' /etc/systemd/system/skiff*.service; then
    echo "skiff: keeping the data and settings, since install.sh has installed skiff here"
    exit 0
fi
folders="/var/lib/skiff /etc/skiff"
# Not what another kubelet has used.
kubelet=/var/lib/kubelet
if [ -e $kubelet/skiff-kubelet ] && [ ! -e $kubelet/cpu_manager_state ] && [ ! -e $kubelet/device-plugins ]; then
    folders="$folders $kubelet /var/log/pods /var/log/containers"
fi
for folder in $folders; do
    rm -rf --one-file-system "$folder" || echo "skiff: failed to delete all of $folder" >&2
done
