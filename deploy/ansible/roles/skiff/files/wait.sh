#!/bin/sh
# Waits until a service is active and a command succeeds. Gives up early if the service keeps exiting.
# Arguments: the service, the seconds to wait, and the command, which is `skiff status`.
service=$1 deadline=$(($(date +%s) + $2))
shift 2

restarts() { systemctl show --property=NRestarts "$service" | cut -d = -f 2; }
before=$(restarts)
said=
while :; do
    if systemctl is-active --quiet "$service"; then
        said=$("$@" 2>&1) && exit 0
        # The releases before v1.36.0+skiff1 have no such command.
        [ $? != 2 ] || ! "$1" --version | grep -q '^Skiff Version: 0' || exit 0
    fi
    if [ "$(restarts)" -gt $((before + 1)) ]; then
        echo "$service keeps exiting" >&2
        break
    elif [ "$(date +%s)" -ge "$deadline" ]; then
        echo "timed out waiting for $service to be healthy" >&2
        break
    fi
    sleep 1
done
printf '%s\n' "$said" >&2
journalctl --unit="$service" --lines=15 --output=cat --no-pager >&2
exit 1
