#!/usr/bin/env bash
# Has a binary do for some minutes what users have it do: scripts/train.sh BINARY
#
# For scripts/pgo.sh, whose release is compiled for size wherever nothing ran here. Servers listen on 127.0.0.1, ports
# 23811 to 23823, and are stopped gracefully: a process writes its counts when it ends.
. "$(dirname "$0")/common.sh"

skiff="$(realpath "${1:?usage: scripts/train.sh BINARY}")"
# Whoever listens there would be written to, and compacted.
for port in {23811..23823}; do
    if (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then die "training requires port $port: stop the process listening on it"; fi
done
work="$(mktemp -d)"
cd "$work"
# No setting of this machine may lead the load to a store that is in use.
unset "${!ETCD@}" "${!KINE_@}" "${!K3S_@}" "${!SKIFF_@}"
echo 'disable-agent: true' >config.yaml
servers=()
# With a member's number behind them.
CLIENT=http://127.0.0.1:2381
PEER=http://127.0.0.1:2382

start() {
    "$skiff" "$@" 2>>log &
    servers+=($!)
}
stop() {
    kill "${servers[@]}" 2>/dev/null || true
    wait
    servers=()
}
trap 'stop; rm -rf "$work"' EXIT

# Tries a command until the servers are ready for it.
await() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || die "a server is not responding:"$'\n'"$(tail log)"
        sleep 0.5
    done
}

member() { # member <number> <flags...>
    start etcd --name "m$1" --listen-client-urls "$CLIENT$1" --advertise-client-urls "$CLIENT$1" \
        --listen-peer-urls "$PEER$1" --initial-advertise-peer-urls "$PEER$1" "${@:2}"
}

bench() { "$skiff" bench "$@" --warm-up 0s >/dev/null; }

loads() {
    await etcdctl put ready yes
    # What happens once for each entry of the log is rare under a crowd.
    bench put --duration 10s
    for workload in put get; do bench "$workload" --clients 1,100,1000 --duration 2s; done
    for workload in create update delete lease; do bench "$workload" --clients 1,100 --duration 1s; done
    bench get --clients 100 --consistency s --duration 2s
    bench list --limit 5000 --duration 500ms
    bench stream --duration 500ms
    bench watch --clients 10 --watchers 200 --connections 10 --duration 1s
    bench kubernetes --clients 100 --watchers 3 --compact 1s --duration 3s
}

say "one member"
export ETCDCTL_ENDPOINTS="${CLIENT}1"
member 1 --data-dir alone
loads
stop

say "restarts and snapshots"
for format in etcd native; do
    member 1 --data-dir alone --snapshot-format "$format"
    await etcdctl snapshot save "$format.db"
    stop
    "$skiff" etcd util snapshot restore "$format.db" --data-dir "$format" >/dev/null
done

say "over SQLite"
start kine --endpoint "sqlite://$work/state.db" --listen-address "${CLIENT#*//}1" --metrics-bind-address 0
loads
stop

say "three members"
ETCDCTL_ENDPOINTS="${CLIENT}1,${CLIENT}2,${CLIENT}3"
for number in 1 2 3; do member "$number" --initial-cluster "m1=${PEER}1,m2=${PEER}2,m3=${PEER}3"; done
loads
stop

say "the control plane"
ETCDCTL_ENDPOINTS=https://127.0.0.1:23820
start server --config config.yaml --data-dir server --bind-address 127.0.0.1 --https-listen-port 23820 \
    --datastore-endpoint "sqlite://$work/server.db"
await grep -q 'the Kubernetes API is ready' log
tls=server/server/tls
"$skiff" bench cluster --cacert "$tls/server-ca.crt" --cert "$tls/client-admin.crt" --key "$tls/client-admin.key" \
    --nodes 500 --pods 10000 --pending 3000 >/dev/null
