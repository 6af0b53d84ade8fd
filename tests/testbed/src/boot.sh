#!/bin/sh
# The init of a test host, run in new namespaces. Arguments: its folder, its name, the size of its disk in
# MiB or 0. Prints its process id as the machine knows it; ends, and all in the host with it, when its input ends.
set -eu
dir=$1 name=$2 disk_mib=$3

read -r pid _ < /proc/self/stat
mount -n --make-rprivate /
# The mounts of a node that runs on the machine itself would be hidden below, but pass for this host's in its table.
# A user namespace may not detach them.
grep -oE ' /(run/(netns|skiff|containerd)|var/lib/kubelet)/[^ ]+' /proc/self/mounts | tac |
    xargs -r umount -nl 2> /dev/null || true
mount -n -t tmpfs -o mode=755 tmpfs /run
mount -t proc proc /proc
hostname "$name"
ip link set lo up

# A sysfs that shows this host's network, with the machine's cgroups.
mkdir /run/cgroup
mount --rbind /sys/fs/cgroup /run/cgroup
umount -l /sys
mount -t sysfs sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup
rmdir /run/cgroup

# Sysctls outside net belong to the whole machine.
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
# The kernel lets a user namespace mount proc only where one is mounted with nothing on top of it.
mkdir -p /run/testbed/proc
chmod 700 /run/testbed
mount -t proc proc /run/testbed/proc

mount --rbind /tmp /tmp
mount --bind "$dir" "$dir"
cd "$dir"
mkdir -p disk etc etc-work etc-skiff
if [ "$disk_mib" -gt 0 ]; then
    truncate -s "${disk_mib}M" disk.img
    mkfs.ext4 -q -m 0 -b 4096 -i 8192 disk.img
fi
[ ! -e disk.img ] || mount -o loop disk.img disk
mkdir -p disk/lib disk/log
mount --bind disk/lib /var/lib
mount --bind disk/log /var/log

printf 'nameserver 10.77.0.254\nsearch lab.test\n' > etc/resolv.conf
printf '127.0.0.1 localhost\n10.77.0.254 workstation.lab.test\n' > etc/hosts
mkdir etc/skiff
mount -t overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/etc-work" overlay /etc
mount --bind etc-skiff /etc/skiff

mount -o remount,bind,ro /
mount --make-rshared /
cd /

echo "$pid"
# A shell that waits for a command reaps every child.
cat > /dev/null
exit 0
