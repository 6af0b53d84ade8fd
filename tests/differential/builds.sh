#!/bin/sh
# Compares the responses and the stored bytes of two builds of Skiff, each in a network namespace of its own.
#
#   builds.sh OLD NEW [--seed N] [--cases N] [--only PREFIX]
set -eu

here=$(dirname "$(realpath "$0")")
python=$("$here/../../scripts/need.sh" pyyaml python)
: "${2:?usage: builds.sh OLD NEW [--seed N] [--cases N] [--only PREFIX]}"

# The servers end with the PID namespace.
record() {
    unshare --net --pid --fork --kill-child --mount-proc sh -c 'ip link set lo up && exec "$@"' - \
        "$here/builds.sh" --inside "$@"
}

wait_for() {
    tries=0
    until curl -sf --noproxy '*' -o /dev/null "$@"; do
        [ $((tries += 1)) -lt 180 ] || { tail "$work"/*.log >&2; exit 1; }
        sleep 1
    done
}

if [ "$1" != --inside ]; then
    old=$(realpath -e "$1")
    new=$(realpath -e "$2")
    shift 2
    "$here/run.sh" --install
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    record "$work/old" "$old" "$@"
    record "$work/new" "$new" "$@"
    "$python" -B "$here/builds.py" compare "$work/old/record.json" "$work/new/record.json"
    exit
fi

work=$2 skiff=$3 etcd=127.0.0.1:12379
shift 3
mkdir "$work"
: > "$work/config.yaml"
"$skiff" etcd --data-dir "$work/etcd" --listen-peer-urls http://127.0.0.1:12380 \
    --listen-client-urls "http://$etcd" --advertise-client-urls "http://$etcd" > "$work/etcd.log" 2>&1 &
wait_for "http://$etcd/health"
"$skiff" server --config "$work/config.yaml" --data-dir "$work/data" --datastore-endpoint "http://$etcd" \
    --node-name server --node-ip 127.0.0.1 --disable-agent --disable-controller-manager --disable-scheduler \
    --disable=local-storage,traefik > "$work/server.log" 2>&1 &
wait_for --cacert "$work/data/server/tls/server-ca.crt" https://127.0.0.1:6443/readyz
"$python" -B "$here/builds.py" record "$work/data/server/cred/admin.kubeconfig" "$etcd" "$work/record.json" "$@"
