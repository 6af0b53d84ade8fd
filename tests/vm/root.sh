#!/bin/sh
# root.sh INIT ARCH: puts a guest's root filesystem, with its kernel, into <build directory>/vm, and prints its path.
# Does nothing when it is already there. Needs root and mmdebstrap.
#
# With systemd it is an installed Debian. With openrc it is like Alpine: busybox, OpenRC and no network tools. Those
# packages are only unpacked, so they may be of any architecture.
set -eu
init=$1 arch=$2
suite=${SKIFF_VM_SUITE:-trixie}
work=${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}/vm/$init-$arch
root=$work/root
# This kernel has NVMe and ext4 built in, so it needs no initramfs; its package insists on a generator.
packages="linux-image-cloud-$arch tiny-initramfs kmod mount dropbear-bin busybox-static libstdc++6"
case $init in
    systemd)
        variant=apt
        packages="$packages systemd-sysv systemd-resolved dbus udev apparmor procps iproute2 nftables iptables"
        packages="$packages ufw firewalld nfs-kernel-server wireguard-tools"
        ;;
    openrc) variant=extract packages="$packages base-files dash openrc" ;;
esac
version="1 $suite $packages"

say() { echo "guest root: $*" >&2; }
# shellcheck source=tests/debian.sh
. "$(dirname "$0")/../debian.sh"

finish_systemd() {
    systemctl --quiet --root="$root" enable systemd-networkd systemd-resolved
    systemctl --quiet --root="$root" disable firewalld nftables nfs-server nfs-blkmap nfs-client.target rpcbind
    systemctl --quiet --root="$root" mask timers.target getty.target systemd-binfmt e2scrub_reap
    ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
    # A hundred profiles of desktop programs, which an emulator takes minutes to compile.
    find "$root/etc/apparmor.d" -maxdepth 1 -type f -delete
}

finish_openrc() {
    for applet in $(busybox --list); do
        [ -e "$root/usr/sbin/$applet" ] || ln -s busybox "$root/usr/bin/$applet" 2>/dev/null || true
    done
    echo 'root:x:0:0::/root:/bin/sh' >"$root/etc/passwd"
    printf 'root:x:0:\nuucp:x:10:\n' >"$root/etc/group"
    mkdir -p "$root/usr/local/bin" "$root/etc/runlevels/sysinit" "$root/etc/runlevels/default"
    ln -sfT ../run "$root/var/run" 2>/dev/null || { rmdir "$root/var/run" && ln -s ../run "$root/var/run"; }
    depmod --basedir "$root" "$(ls "$root/lib/modules")"
}

mkdir -p "$work"
exec 9>"$work/lock"
flock -w 3600 9 || { say "another run has held $work/lock for an hour"; exit 1; }
if [ "$(cat "$work/version" 2>/dev/null)" != "$version" ]; then
    rm -rf --one-file-system "$work/version" "$root"
    say "installing Debian $suite with $init for $arch"
    unshare --mount mmdebstrap --quiet --mode=root --variant=$variant --architectures="$arch" --include="$packages" \
        --skip=check/qemu --aptopt='APT::Sandbox::User "root"' --dpkgopt=force-unsafe-io \
        "$suite" "$root" "$(source_line "$suite")" >&2
    rm -rf "$root/usr/share/doc" "$root/usr/share/locale" "$root/usr/share/man" "$root/etc/apt/sources.list"
    "finish_$init" >&2
    echo "$version" >"$work/version"
fi
echo "$root"
