#!/bin/bash
# Stands in for `k3s server`: etcd, containerd and upstream's components, on K3s's files. TERM ends them, and leaves
# the pods running.
set -eu
k3s=/var/lib/rancher/k3s config=/etc/rancher/k3s/config.yaml socket=/run/k3s/containerd/containerd.sock
tls=$k3s/server/tls issuer=https://kubernetes.default.svc.cluster.local
export PATH=$k3s/data/current/bin:$PATH KUBECONFIG=/etc/rancher/k3s/k3s.yaml
address=$(sed -n 's/^node-ip: //p' $config)
pids=()
start() {
    "$@" >"/var/log/$1.log" 2>&1 &
    pids+=($!)
}
trap 'kill -KILL "${pids[@]}"; wait' EXIT

start containerd --config $k3s/agent/etc/containerd/config.toml
start etcd --data-dir $k3s/server/db/etcd
until xargs etcdctl put </run/bootstrap; do sleep 0.2; done
start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" --allow-privileged \
    --service-cluster-ip-range=10.43.0.0/16 --authorization-mode=Node,RBAC --client-ca-file=$tls/client-ca.crt \
    --tls-cert-file=$tls/serving.crt --tls-private-key-file=$tls/serving.key --service-account-issuer=$issuer \
    --api-audiences=$issuer,k3s --service-account-key-file=$tls/service.key \
    --service-account-signing-key-file=$tls/service.key --kubelet-preferred-address-types=InternalIP \
    --encryption-provider-config=$k3s/server/cred/encryption-config.json
for archive in "$k3s"/agent/images/*.tar; do
    until ctr --address $socket --namespace k8s.io images import "$archive"; do sleep 0.2; done
done
until kubectl get --raw /readyz; do sleep 0.5; done
kubectl -n kube-system create secret generic "$(hostname).node-password.k3s" --from-file=hash=/run/node-password-hash
client=("--kubeconfig=$KUBECONFIG" --leader-elect=false --secure-port=0)
start kube-controller-manager "${client[@]}" --allocate-node-cidrs --cluster-cidr=10.42.0.0/16 \
    --root-ca-file=$tls/server-ca.crt --service-account-private-key-file=$tls/service.key \
    --flex-volume-plugin-dir=/run/volume-plugins
start kube-scheduler "${client[@]}"
mapfile -t flags < <(sed -n 's/^- /--/p' $config)
start kubelet --kubeconfig=$KUBECONFIG --container-runtime-endpoint=unix://$socket --node-ip="$address" \
    --pod-manifest-path=$k3s/agent/pod-manifests --volume-plugin-dir=/run/volume-plugins --cluster-dns=10.43.0.10 \
    --cluster-domain=cluster.local --fail-swap-on=false --fail-cgroupv1=false "${flags[@]}"
until kubectl label node "$(hostname)" node-role.kubernetes.io/control-plane=true; do sleep 0.5; done
touch /run/k3s-started
wait
