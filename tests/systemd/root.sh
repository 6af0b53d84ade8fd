#!/bin/sh
# Puts the root filesystem of the hosts that boot systemd into <build folder>/systemd/root, and prints that
# path. Does nothing when it is already there. Needs root and mmdebstrap.
#
# It is this machine's own release of Debian, so that what is built here runs there.
set -eu

build_dir=${SKIFF_BUILD_DIR:-$HOME/.cache/skiff}
work=$build_dir/systemd
packages=systemd,systemd-sysv,dbus,openssh-server,sudo,python3,procps,iproute2,iptables,nftables,ufw,firewalld
packages=$packages,ca-certificates,curl
suite=$(. /etc/os-release && echo "$VERSION_CODENAME")
version="1 $suite $packages"

say() { echo "systemd root: $*" >&2; }
# shellcheck source=tests/debian.sh
. "$(dirname "$0")/../debian.sh"

mkdir -p "$work"
exec 9> "$work/lock"
flock -w 900 9 || { say "another run has held $work/lock for 15 minutes"; exit 1; }
if [ "$(cat "$work/version" 2> /dev/null)" != "$version" ]; then
    rm -rf --one-file-system "$work/version" "$work/root"
    say "installing Debian $suite with mmdebstrap"
    # shellcheck disable=SC2016 # for the shell of the hook
    unshare --mount mmdebstrap --quiet --mode=root --variant=apt --include="$packages" \
        --aptopt='APT::Sandbox::User "root"' --dpkgopt=force-unsafe-io \
        --dpkgopt='path-exclude=/usr/share/locale/*' \
        --customize-hook='chroot "$1" systemctl --quiet disable firewalld ufw nftables' \
        "$suite" "$work/root" "$(source_line "$suite")" >&2
    # Each host gets its own; no host has a mirror.
    rm -f "$work/root/etc/resolv.conf" "$work/root/etc/hostname"
    : > "$work/root/etc/apt/sources.list"
    echo "$version" > "$work/version"
fi
echo "$work/root"
