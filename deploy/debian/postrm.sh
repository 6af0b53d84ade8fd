#!/bin/sh
# A purge deletes the settings and the default data directory.
set -eu

# The mount points at or below a folder, relative to it: "/" is the folder itself.
mounts_in() {
    FOLDER=$(readlink -f "$1" | sed 's/\\/\\134/g; s/ /\\040/g; s/\t/\\011/g')/ awk '
        index($2 "/", ENVIRON["FOLDER"]) == 1 { print substr($2 "/", length(ENVIRON["FOLDER"])) }' /proc/self/mounts
}
is_state() {
    case "$1" in /var/lib/skiff | /var/lib/kubelet | /etc/skiff) return 0 ;; esac
    case "${1#/var/lib/skiff/}" in server | server/db | server/db/etcd | agent | agent/containerd) return 0 ;; esac
    return 1
}
# As in the uninstall script of install.sh. rm's --one-file-system would enter a bind mount, such as a pod's volume.
remove() (
    for path in "$@"; do
        if [ -L "$path" ] || [ ! -d "$path" ] || [ -z "$(mounts_in "$path")" ]; then
            rm -rf "$path" || echo "skiff: failed to delete all of $path" >&2
        elif mounts_in "$path" | grep -qx / && ! is_state "$path"; then
            echo "skiff: keeping $path, which is a mount point"
        else
            remove "$path"/* "$path"/.[!.]* "$path"/..?*
        fi
    done
)

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
[ "$1" = purge ] || exit 0
if grep -qs '^# Written by install.sh of skiff' /etc/systemd/system/skiff*.service /etc/init.d/skiff*; then
    echo "skiff: keeping the data and settings, since install.sh has installed skiff here"
    exit 0
fi
if [ ! -r /proc/self/mounts ]; then
    echo "skiff: keeping the data and settings, since mounts in them cannot be found without /proc"
    exit 0
fi
remove /var/lib/skiff /etc/skiff
# The links that skiff has made at K3s's paths, and the directories that held only those.
for name in k3s.yaml server/manifests server/node-token agent/containerd agent/images agent/etc/containerd agent/etc/cni \
    data/cni data/current/bin; do
    if [ $name = k3s.yaml ]; then base=/etc; else base=/var/lib; fi
    case "$(readlink $base/rancher/k3s/$name)" in
        /var/lib/skiff/* | /etc/skiff/* | /run/skiff/*)
            (cd $base && rm rancher/k3s/$name && rmdir -p "$(dirname rancher/k3s/$name)" 2>/dev/null) || true
            ;;
    esac
done
# Not what another kubelet has used.
kubelet=/var/lib/kubelet
plugins=$kubelet/device-plugins
if [ -e $kubelet/skiff-kubelet ] && [ ! -e $kubelet/cpu_manager_state ] && [ ! -e $plugins/kubelet_internal_checkpoint ] &&
    { [ ! -e $plugins ] || [ -e $plugins/skiff-kubelet ]; }; then
    remove $kubelet /var/log/pods /var/log/containers
fi
