#!/bin/sh
# Restarts a service that runs, which leaves its pods running. Starts none: a server that was
# meant to join a cluster would found its own.
set -eu

[ "$1" = configure ] || exit 0
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    for unit in skiff.service skiff-agent.service; do
        systemctl is-active --quiet $unit || continue
        # A server is ready only with a quorum, which dpkg must not wait for.
        if command -v deb-systemd-invoke >/dev/null; then
            timeout 300 deb-systemd-invoke restart $unit
        else
            timeout 300 systemctl restart $unit
        fi || echo "skiff: $unit is not ready yet; see journalctl -u $unit" >&2
    done
fi
if [ -z "${2:-}" ]; then
    echo "skiff: edit /etc/skiff/config.yaml, then run systemctl enable --now skiff (on an agent, skiff-agent)"
fi
