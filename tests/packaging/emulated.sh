#!/usr/bin/env bash
# emulated.sh ARCH BINARY NATIVE: the binary for another processor serves under qemu-user, on the embedded store and on
# SQLite, taking turns on one data directory with this machine's binary NATIVE. `make cross-test` runs it.
. "$(dirname "$0")/../../scripts/common.sh"

[ $# = 3 ] || die "usage: $0 ARCH BINARY NATIVE"
[ -f "$2" ] || die "$2 not found; make release ARCH=arm64, or armhf, builds it"
if [ -z "${SKIFF_TEST_ISOLATED:-}" ]; then
    SKIFF_TEST_ISOLATED=1 exec unshare --map-root-user --net "$0" "$@"
fi
set_architecture "$1"
emulated=("$QEMU" "$2") native=("$3")
ip link set lo up
work="$(mktemp -d)" server=''
finish() {
    local status=$?
    [ -z "$server" ] || kill -KILL "$server" 2>/dev/null || true
    [ $status = 0 ] || tail -n 30 "$work/log" >&2
    rm -rf "$work"
}
trap finish EXIT

kubectl() { "$BUILD/runtime/bin/kubectl" --kubeconfig "$data/server/cred/admin.kubeconfig" --cache-dir "$work/cache" "$@"; }

# eventually <what it must print> <command>...
eventually() {
    local deadline=$((SECONDS + 600)) said
    until said="$("${@:2}" 2>&1)" && [ "$said" = "$1" ]; do
        kill -0 "$server" || die "the server has ended"
        [ $SECONDS -lt $deadline ] || die "${*:2} printed '$said', not '$1'"
        sleep 1
    done
}

start() {
    "$@" server --disable-agent --disable traefik --data-dir "$data" "${flags[@]}" >>"$work/log" 2>&1 &
    server=$!
    eventually ok kubectl get --raw /readyz
}

stop() {
    kill "$server"
    wait "$server" || die "the server has stopped with status $?"
    server=''
}

# The quantities, the seconds and the bound need more than 32 bits.
objects() {
    cat <<EOF
{apiVersion: v1, kind: Node, metadata: {name: big}, status: {allocatable: {cpu: 4, memory: 64Gi, pods: 9}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      tolerations: [{operator: Exists, effect: NoSchedule}, {operator: Exists, effect: NoExecute, tolerationSeconds: 5000000000}]
      containers: [{name: web, image: web, resources: {requests: {memory: 40Gi}}}]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, ports: [{port: 80}]}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {kind: Boat, plural: boats}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties: {size: {type: integer, x-kubernetes-validations: [{rule: self > 5000000000, message: too small}]}}
EOF
}

boat() { kubectl apply --server-side -f - <<<"{apiVersion: example.com/v1, kind: Boat, metadata: {name: a}, size: $1}"; }

for datastore in embedded sqlite; do
    data="$work/$datastore" flags=(--secrets-encryption)
    [ $datastore = embedded ] || flags+=(--datastore-endpoint "sqlite://$work/state.db")
    start "${native[@]}"
    kubectl create secret generic native --from-literal a=1
    stop

    start "${emulated[@]}"
    eventually MQ== kubectl get secret native -o 'jsonpath={.data.a}'
    kubectl create secret generic emulated --from-literal a=2
    objects | kubectl create --validate=false -f -
    # One of the two pods fits.
    eventually big kubectl get pods --field-selector spec.nodeName=big -o 'jsonpath={.items[*].spec.nodeName}'
    eventually Unschedulable kubectl get pods --field-selector spec.nodeName= -o 'jsonpath={.items[*].status.conditions[0].reason}'
    eventually 'boat.example.com/a serverside-applied' boat 6000000000
    [[ $(boat 4000000000 2>&1) == *'too small'* ]] || die "the CRD's rule has not refused 4000000000"
    [ $datastore != embedded ] || "${emulated[@]}" etcd-snapshot save --data-dir "$data"
    stop

    start "${native[@]}"
    eventually Mg== kubectl get secret emulated -o 'jsonpath={.data.a}'
    eventually 6000000000 kubectl get boat a -o 'jsonpath={.size}'
    stop
    say "$1 serves on $datastore"
done
