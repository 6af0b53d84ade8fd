#!/bin/sh
# Adds the rules of a node to ufw or firewalld, and prints those that were missing. Keeps a record of them, so
# that `remove` spares the rules that were there before.
#
#   check|add RECORD ufw|firewalld "API PORTS" "NODE PORTS, as 2379-2381/tcp" "NODE ADDRESSES" "CIDRS"
#   remove RECORD
set -euf
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"
action=$1 record=$2

# firewalld <add or remove> <zone> <lines of KIND=VALUE>. It is never reloaded, which would drop others' rules.
firewalld() {
    options=$(printf '%s\n' "$3" | sed "s/^/--$1-/")
    if systemctl is-active --quiet firewalld; then
        printf '%s\n' "$options" | xargs -d '\n' firewall-cmd --quiet --zone="$2"
        printf '%s\n' "$options" | xargs -d '\n' firewall-cmd --quiet --permanent --zone="$2"
    else
        printf '%s\n' "$options" | xargs -d '\n' -n 1 firewall-offline-cmd --quiet --zone="$2"
    fi
}
# Applies lines of "ufw RULE" and "firewalld ZONE KIND=VALUE".
apply() { # apply <add or remove> <lines>
    verb=allow
    [ "$1" = add ] || verb="delete allow"
    printf '%s\n' "$2" | sed -n 's/^ufw //p' | while read -r rule; do
        # shellcheck disable=SC2086 # words
        ufw $verb $rule > /dev/null
    done
    # One call of firewall-cmd takes one zone and one kind.
    printf '%s\n' "$2" | sed -n 's/^firewalld \([^=]*\)=.*/\1/p' | sort -u | while read -r zone kind; do
        firewalld "$1" "$zone" "$(printf '%s\n' "$2" | sed -n "s/^firewalld $zone \($kind=\)/\1/p")"
    done
}

if [ "$action" = remove ]; then
    # Not the rules of a firewall that has been uninstalled since.
    rules=$(sort -u "$record" | while read -r tool rule; do
        if command -v "$tool" > /dev/null; then echo "$tool $rule"; fi
    done)
    apply remove "$rules"
    printf '%s\n' "$rules"
    exit
fi
tool=$3 api_ports=$4 node_ports=$5 addresses=$6 cidrs=$7

if [ "$tool" = ufw ]; then
    present=$(ufw show added | sed -n "s/ comment '.*//; s/^ufw allow /ufw /p")
    wanted=$(
        for port in $api_ports; do echo "ufw $port/tcp"; done
        for cidr in $cidrs; do echo "ufw from $cidr"; done
        for protocol in tcp udp; do
            ports=$(echo "$node_ports" | tr ' -' '\n:' | sed -n "s,/$protocol,,p" | paste -sd ,)
            for address in $addresses; do echo "ufw from $address to any port $ports proto $protocol"; done
        done
    )
else
    interface=$(ip route show default | sed -n '1s/.* dev \([^ ]*\).*/\1/p')
    zone=$(firewall-cmd --get-zone-of-interface="$interface" 2> /dev/null) || zone=$(firewall-cmd --get-default-zone)
    present=$(
        firewall-cmd --permanent --zone="$zone" --list-ports | tr ' ' '\n' | sed "s/^/firewalld $zone port=/"
        firewall-cmd --permanent --zone="$zone" --list-rich-rules | sed "s/^/firewalld $zone rich-rule=/"
        firewall-cmd --permanent --zone=trusted --list-sources | tr ' ' '\n' | sed 's/^/firewalld trusted source=/'
    )
    wanted=$(
        for port in $api_ports; do echo "firewalld $zone port=$port/tcp"; done
        for cidr in $cidrs; do echo "firewalld trusted source=$cidr"; done
        for address in $addresses; do
            case $address in *:*) family=ipv6 ;; *) family=ipv4 ;; esac
            for port in $node_ports; do
                printf 'firewalld %s rich-rule=rule family="%s" source address="%s" port port="%s" protocol="%s" accept\n' \
                    "$zone" $family "$address" "${port%/*}" "${port#*/}"
            done
        done
    )
fi
missing=$(printf '%s\n' "$wanted" | grep -vxF -e "$present") || exit 0
printf '%s\n' "$missing"
[ "$action" = add ] || exit 0
printf '%s\n' "$missing" >> "$record"
apply add "$missing"
