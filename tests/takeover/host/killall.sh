#!/bin/sh
# Stands in for k3s-killall.sh, on a test host: ends K3s's shims with their containers, and removes their mounts and
# the pod network.
set -eu
for process in /proc/[0-9]*; do
    case $(readlink "$process/exe") in /var/lib/rancher/k3s/data/*/bin/containerd-shim*)
        { cat "$process"/task/*/children; echo "${process#/proc/}"; } | xargs kill -KILL ;;
    esac
done
cut -d ' ' -f 2 /proc/self/mounts | grep -E '^(/run/k3s|/run/netns/cni-|/var/lib/kubelet/(pods|plugins))' | sort -ru |
    while read -r point; do
        while mountpoint -q "$point"; do umount --lazy "$point"; done
        rm -rf "$point"
    done
ip link delete cni0
rm -rf /var/lib/cni
