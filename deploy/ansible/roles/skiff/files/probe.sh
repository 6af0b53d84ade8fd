#!/bin/sh
# Prints the state of a host as JSON, and changes nothing.
# Arguments: the service, the data directory, the directory of the binary, and that of the playbooks' state.
service=$1 data=$2 bin=$3 state=$4
PATH=$PATH:/usr/sbin:/sbin

is() { if "$@" > /dev/null 2>&1; then echo true; else echo false; fi; }
any() { for path in "$@"; do [ ! -e "$path" ] || return 0; done; return 1; }
has_unit() { [ "$(systemctl show --property=LoadState "$1")" = LoadState=loaded ]; }
k3s() { has_unit k3s || has_unit k3s-agent || any /usr/local/bin/k3s /opt/bin/k3s /usr/bin/k3s; }
k3s_active() {
    for unit in k3s k3s-agent; do
        ! systemctl is-enabled "$unit" && ! systemctl is-active "$unit" || return 0
    done
    return 1
}
# A container sees the swap of its machine, which is not its own to turn off.
swap() { ! systemd-detect-virt --container && [ "$(wc -l < /proc/swaps)" -gt 1 ]; }
no_apparmor_parser() { grep -qx Y /sys/module/apparmor/parameters/enabled && ! command -v apparmor_parser; }
no_br_netfilter() { [ ! -d /proc/sys/net/bridge ] && ! modinfo br_netfilter; }

other=skiff
[ "$service" != skiff ] || other=skiff-agent
firewall=
if grep -qsx ENABLED=yes /etc/ufw/ufw.conf && command -v ufw > /dev/null; then firewall=ufw; fi
if systemctl is-active --quiet firewalld; then firewall=firewalld; fi
version=$("$bin/skiff" --version 2> /dev/null | sed -n 's/^Skiff Version: //p')
files=$(sha256sum /etc/skiff/* 2> /dev/null | sed -n 's,^\([0-9a-f]*\)  \([a-z./]*\)$,"\2": "\1",p' | paste -sd ,)
cat << END
{
  "installed": $(is has_unit "$service"),
  "other_role": $(is has_unit "$other"),
  "running": $(is systemctl is-active "$service"),
  "enabled": $(is systemctl is-enabled "$service"),
  "member": $(is test -s "$data/server/token"),
  "version": "$version",
  "release": "$([ -z "$version" ] || cat "$state/release" 2> /dev/null)",
  "applied": "$(cat "$state/applied" 2> /dev/null)",
  "files": {$files},
  "k3s": $(is k3s),
  "k3s_active": $(is k3s_active),
  "firewall": "$firewall",
  "swap": $(is swap),
  "no_apparmor_parser": $(is no_apparmor_parser),
  "no_br_netfilter": $(is no_br_netfilter),
  "raspberry_pi": $(is grep -qs 'Raspberry Pi' /proc/device-tree/model /proc/cpuinfo)
}
END
