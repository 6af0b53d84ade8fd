#!/bin/sh
# Compares a new Skiff server with a new kube-apiserver, in a network namespace of their own.
#
#   compare.sh SKIFF [options of run.py]
set -eu

here=$(dirname "$(realpath "$0")")
if [ "${1:?usage: compare.sh SKIFF [options of run.py]}" != --inside ]; then
    # These download, which the namespace cannot.
    "$here/../../scripts/need.sh" etcd etcd > /dev/null
    "$here/../../scripts/need.sh" kubernetes kube-apiserver > /dev/null
    "$here/run.sh" --install
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    # The servers end with the PID namespace.
    unshare --net --pid --fork --kill-child --mount-proc sh -c 'ip link set lo up && exec "$@"' - \
        "$here/reference.sh" "$0" --inside "$work" "$@"
    exit
fi

work=$2 skiff=$3
shift 3
: > "$work/config.yaml"
"$skiff" server --config "$work/config.yaml" --data-dir "$work/data" --node-name server --node-ip 127.0.0.1 \
    --disable-agent --disable-controller-manager --disable-scheduler --disable=local-storage,traefik > "$work/log" 2>&1 &
tries=0
until curl -sf --noproxy '*' --cacert "$work/data/server/tls/server-ca.crt" -o /dev/null https://127.0.0.1:6443/readyz; do
    [ $((tries += 1)) -lt 180 ] || { tail "$work/log" >&2; exit 1; }
    sleep 1
done
"$here/run.sh" --skiff "$work/data/server/cred/admin.kubeconfig" --reference "$REFERENCE_KUBECONFIG" "$@"
