#!/bin/sh
# Runs a command beside a real kube-apiserver, whose kubeconfig is in $REFERENCE_KUBECONFIG. Run it in a network
# namespace of its own. The server is 1.34, with the feature gates that 1.36 turns on for the API.
set -eu

here=$(dirname "$(realpath "$0")")
etcd=$("$here/../../scripts/need.sh" etcd etcd)
apiserver=$("$here/../../scripts/need.sh" kubernetes kube-apiserver)

gates=
for gate in ClearingNominatedNodeNameAfterBinding ContainerRestartRules DRAConsumableCapacity \
    DRADeviceBindingConditions DRADeviceTaints DRAExtendedResource DRAPartitionableDevices \
    DeploymentReplicaSetTerminatingReplicas EnvFiles HPAConfigurableTolerance HostnameOverride \
    ImageVolume MutableCSINodeAllocatableCount NominatedNodeNameForExpectation \
    PodTopologyLabelsAdmission RelaxedServiceNameValidation ResourceHealthStatus \
    StrictIPCIDRValidation; do
    gates=$gates$gate=true,
done

work=$(mktemp -d)
pids=
# shellcheck disable=SC2086 # a list of numbers
trap 'kill -9 $pids; rm -rf "$work"' EXIT
openssl genrsa -out "$work/accounts.key" 2048 2> /dev/null
echo admin,admin,admin,system:masters > "$work/tokens.csv"
export REFERENCE_KUBECONFIG="$work/kubeconfig"
cat > "$REFERENCE_KUBECONFIG" << 'END'
apiVersion: v1
kind: Config
current-context: reference
contexts: [{name: reference, context: {cluster: reference, user: admin}}]
clusters: [{name: reference, cluster: {server: "https://127.0.0.1:16443", certificate-authority: apiserver.crt}}]
users: [{name: admin, user: {token: admin}}]
END
"$etcd" --data-dir "$work/etcd" --unsafe-no-fsync --listen-peer-urls http://127.0.0.1:12380 \
    --listen-client-urls http://127.0.0.1:12379 --advertise-client-urls http://127.0.0.1:12379 > "$work/etcd.log" 2>&1 &
pids=$!
"$apiserver" --etcd-servers=http://127.0.0.1:12379 --cert-dir="$work" \
    --bind-address=127.0.0.1 --secure-port=16443 --advertise-address=192.0.2.1 --feature-gates="$gates" \
    --service-cluster-ip-range=10.43.0.0/16 --allow-privileged --authorization-mode=Node,RBAC \
    --enable-admission-plugins=NodeRestriction --token-auth-file="$work/tokens.csv" \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file="$work/accounts.key" \
    --service-account-signing-key-file="$work/accounts.key" > "$work/apiserver.log" 2>&1 &
pids="$pids $!"
tries=0
until curl -sf --noproxy '*' --cacert "$work/apiserver.crt" -o /dev/null https://127.0.0.1:16443/readyz; do
    [ $((tries += 1)) -lt 180 ] || { tail "$work/apiserver.log" >&2; exit 1; }
    sleep 1
done
"$@"
