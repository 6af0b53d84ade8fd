#!/bin/sh
# Turns new namespaces into a host and becomes its systemd; hosts.py starts it. Arguments: the root folder,
# the hostname, its address, the gateway, the network namespace with the bridge, and the name of its port there.
# Prints its process id as the machine knows it.
set -eu
root=$1 name=$2 address=$3 gateway=$4 lab=$5 port=$6

read -r pid _ < /proc/self/stat
hostname "$name"
ip link set lo up
# The same MAC address at each boot, or the neighbours' ARP entries would be wrong.
ip link add eth0 address "$(printf '02:00:00:00:00:%02x' "${address##*.}")" type veth peer name "$port" netns "$lab"
nsenter --net="$lab" ip link set "$port" master lab up
ip address add "$address/24" dev eth0
ip link set eth0 up
ip route add default via "$gateway"

cd "$root"
mount -t proc proc proc
# Sysctls outside net, and what is in /sys, belong to the whole machine.
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys

# Mounted from this cgroup namespace, each hierarchy begins at the host's own cgroup.
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mount -t cgroup2 cgroup2 sys/fs/cgroup
else
    mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
        [ -n "$controllers" ] || continue
        folder=${controllers#name=}
        mkdir "sys/fs/cgroup/$folder"
        [ "$folder" = "$controllers" ] || controllers=none,$controllers
        mount -t cgroup -o "$controllers" cgroup "sys/fs/cgroup/$folder"
    done < /proc/self/cgroup
    mount -o remount,ro sys/fs/cgroup
fi

mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t tmpfs -o mode=755 tmpfs run
# By its boot ID, Ansible and the kubelet notice that a host has rebooted.
cat proc/sys/kernel/random/uuid > run/boot_id
mount --bind -o ro run/boot_id proc/sys/kernel/random/boot_id

pivot_root . mnt
umount -l /mnt
mount --make-rshared /
echo "$pid"
exec env -i container=other /lib/systemd/systemd < /dev/null > /dev/null 2>&1
