#!/bin/sh
# Records the tables of this folder again, from a real kube-apiserver in a network namespace of its own.
#
#   cargo test -p skiff-apiserver --test api --no-run     # prints the test program
#   record.sh TEST_PROGRAM
#
# Needs root, and etcd, kube-apiserver, kube-controller-manager, openssl and curl in PATH. The recording is
# of Kubernetes 1.34.3; after one of another release, review the `differs` lines and default-policy-1.36.txt.
set -eu

if [ "${1:?usage: record.sh TEST_PROGRAM}" != --inside ]; then
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    # The servers end with the PID namespace.
    unshare --net --pid --fork --kill-child "$0" --inside "$(realpath "$1")" "$work"
    exit
fi

here=$(realpath "$(dirname "$0")")
cd "$3"
ip link set lo up
openssl genrsa -out accounts.key 2048 2> /dev/null
# As in Skiff and K3s, a client without credentials gets the health checks alone.
cat > authentication.yaml << 'END'
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous: {enabled: true, conditions: [{path: /healthz}, {path: /livez}, {path: /readyz}]}
END
cat > kubeconfig << 'END'
apiVersion: v1
kind: Config
current-context: real
contexts: [{name: real, context: {cluster: real, user: root}}]
clusters: [{name: real, cluster: {server: "https://127.0.0.1:6443", certificate-authority: apiserver.crt}}]
users: [{name: root, user: {token: root}}]
END
etcd --data-dir etcd > etcd.log 2>&1 &
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --bind-address=127.0.0.1 \
    --advertise-address=192.0.2.1 --service-cluster-ip-range=10.43.0.0/24 \
    --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction \
    --authentication-config=authentication.yaml --token-auth-file="$here/users.csv" \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=accounts.key \
    --service-account-signing-key-file=accounts.key > apiserver.log 2>&1 &
tries=0
until curl -sf --noproxy '*' --cacert apiserver.crt -o /dev/null https://127.0.0.1:6443/readyz; do
    [ $((tries += 1)) -lt 120 ] || { tail apiserver.log >&2; exit 1; }
    sleep 1
done
kube-controller-manager --kubeconfig=kubeconfig --controllers=clusterrole-aggregation-controller \
    --leader-elect=false --secure-port=0 > controller-manager.log 2>&1 &
CARGO_MANIFEST_DIR=$here/../../.. SKIFF_RECORD_CA=$PWD/apiserver.crt "$2" --test-threads=1 \
    the_default_policy_is_upstreams every_identity_gets_the_answers_of_kube_apiserver
