#!/bin/sh
# Stands in for systemctl on a test host, for the services k3s and skiff.
set -eu
for service; do :; done
case $1 in disable | restart)
    pid=$(cat "/run/$service.pid")
    kill "$pid"
    while [ -e "/proc/$pid" ]; do sleep 0.1; done ;;
esac
case $1 in
start | restart | enable)
    setsid "$service" server >>"$HOME/$service.log" 2>&1 &
    echo $! >"/run/$service.pid" ;;
disable) ;;
*) exit 1 ;;
esac
