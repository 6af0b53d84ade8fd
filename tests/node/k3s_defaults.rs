//! The settings that K3s gives its components, against a server that was started without any.
//!
//! K3s: `pkg/daemons/control/server.go`, `pkg/daemons/agent` and `pkg/agent/{flannel,syssetup,templates}`.

use serde_json::Value;
use skiff_testbed::{Host, Lab, eventually, expect_eq, yaml};

/// What the commands of the tables may use.
const PRELUDE: &str = r#"
    export KUBECONFIG=/var/lib/skiff/server/cred/admin.kubeconfig
    cd /var/lib/skiff
    get() { path=$1; shift; kubectl get "$@" -o jsonpath="$path"; }
    status() { curl -ks -o /dev/null -w '%{http_code}' "$@" || true; }
    node=$(hostname)
"#;

/// Creates what the rows read.
const SET_UP: &str = r#"
    kubectl -n kube-system create secret generic bootstrap-token-abcdef --type bootstrap.kubernetes.io/token \
        --from-literal token-id=abcdef --from-literal token-secret=0123456789abcdef \
        --from-literal usage-bootstrap-authentication=true
    kubectl -n kube-system create secret generic bootstrap-token-oldold --type bootstrap.kubernetes.io/token \
        --from-literal token-id=oldold --from-literal expiration=2001-01-01T00:00:00Z
    request=$(openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /run/key \
        -subj /O=system:nodes/CN=system:node:a -addext subjectAltName=DNS:a | base64 -w0)
    for signer in kube-apiserver-client kube-apiserver-client-kubelet kubelet-serving; do
        case $signer in *serving) usage=server pem=$request ;; *) usage=client
            pem=$(openssl req -new -key /run/key -subj /O=system:nodes/CN=system:node:a | base64 -w0) ;; esac
        echo "{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: $signer},
            spec: {signerName: kubernetes.io/$signer, request: $pem, usages: [digital signature, $usage auth]}}" |
            kubectl create --validate=false -f -
        kubectl certificate approve $signer
    done
"#;

/// A setting, K3s's value or its effect, and the command that prints it.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, &str)] = &[
    // kube-apiserver
    ("advertise-port", "6443", "get '{.ports[0].port}' endpointslice kubernetes"),
    ("allow-privileged", "pod/a", "kubectl run a --image a --privileged --dry-run=server -o name"),
    ("anonymous-auth", "401", "status https://127.0.0.1:6443/version"),
    ("api-audiences", "https://kubernetes.default.svc.cluster.local k3s", "kubectl create token default -o jsonpath='{.spec.audiences[*]}'"),
    ("authorization-mode", "yes no", "for verb in get delete; do kubectl auth can-i $verb services --as system:node:$node --as-group system:nodes | cut -d' ' -f1; done"),
    ("enable-admission-plugins", "not allowed", "kubectl label node $node node-restriction.kubernetes.io/a=b --as system:node:$node --as-group system:nodes 2>&1 | grep -o 'not allowed'"),
    ("enable-bootstrap-token-auth", "200", "status -H 'Authorization: Bearer abcdef.0123456789abcdef' https://127.0.0.1:6443/version"),
    ("profiling", "NotFound", "kubectl get --raw /debug/pprof/heap 2>&1 | grep -o NotFound"),
    ("requestheader-*", r#"["system:auth-proxy"] ["X-Remote-Extra-"] ["X-Remote-Group"] ["X-Remote-User"]"#,
        "get \"$(printf '{.data.requestheader-%s} ' allowed-names extra-headers-prefix group-headers username-headers)\" -n kube-system configmap extension-apiserver-authentication"),
    ("service-cluster-ip-range", "10.43.0.0/16", "get '{.spec.cidrs[*]}' servicecidr kubernetes"),
    ("service-node-port-range", "30000-32767", "kubectl create service nodeport a --tcp 1 --node-port 1 2>&1 | grep -o '[0-9]*-[0-9]*$'"),
    // kube-controller-manager
    ("allocate-node-cidrs, cluster-cidr", "10.42.0.0/24", "get '{.spec.podCIDRs[*]}' node $node"),
    ("controllers: tokencleaner", "bootstrap-token-abcdef", "kubectl -n kube-system get secrets -o name | grep -o 'bootstrap-token-.*'"),
    ("root-ca-file", "same", r"get '{.data.ca\.crt}' configmap kube-root-ca.crt | cmp - server/tls/server-ca.crt && echo same"),
    ("cluster-signing-*", "stdin: OK stdin: OK stdin: OK",
        "for pair in kube-apiserver-client:client kube-apiserver-client-kubelet:client kubelet-serving:server; do
            get '{.status.certificate}' csr ${pair%:*} | base64 -d | openssl verify -CAfile server/tls/${pair#*:}-ca.crt; done"),
    // Also kube-scheduler
    ("leader-elect", "kube-controller-manager kube-scheduler", "get '{.items[*].metadata.name}' -n kube-system lease kube-controller-manager kube-scheduler"),
    // The kubelet, and K3s's cloud provider
    ("read-only-port", "000", "status http://127.0.0.1:10255/pods"),
    ("anonymous-auth of the kubelet", "401", "status https://127.0.0.1:10250/pods"),
    ("healthz-bind-address of the kubelet", "200 000", "status http://127.0.0.1:10248/healthz; echo; status http://10.77.0.1:10248/healthz"),
    ("cloud-provider", "k3s://NODE k3s", r"get '{.spec.providerID} {.metadata.labels.node\.kubernetes\.io/instance-type}' node $node | sed s/$node/NODE/"),
    ("hostname-override, node-ip", "10.77.0.1 NODE", "get '{.status.addresses[*].address}' node $node | sed s/$node/NODE/"),
    // kube-proxy
    ("healthz-bind-address", "200 000", "status http://127.0.0.1:10256/healthz; echo; status http://10.77.0.1:10256/healthz"),
    ("iptables-localhost-nodeports", "1", "cat /proc/sys/net/ipv4/conf/all/route_localnet"),
    ("conntrack-tcp-timeout-*", "86400 3600", "cd /proc/sys/net/netfilter; cat *_tcp_timeout_established *_tcp_timeout_close_wait"),
    ("forwarding", "1 1", "cd /proc/sys/net/ipv4/conf; cat all/forwarding default/forwarding"),
    ("bridge-nf-call-iptables", "1", "cat /proc/sys/net/bridge/bridge-nf-call-iptables"),
    // containerd
    // Version 2 of the configuration has no such key; `image_pull_with_sync_fs` implies it.
    ("use_local_image_pull", "local image pull", "grep -om1 'local image pull' agent/containerd/containerd.log"),
    ("address", "socket", "stat -Lc %F /run/k3s/containerd/containerd.sock"),
    // Flannel
    ("Backend", "vxlan id 1 dstport 8472", "ip -d link show flannel.1 | grep -oE '(vxlan id|dstport) [0-9]+'"),
    ("subnet.env", "FLANNEL_NETWORK=10.42.0.0/16 FLANNEL_SUBNET=10.42.0.1/24 FLANNEL_MTU=1450 FLANNEL_IPMASQ=true", "cat /run/flannel/subnet.env"),
];

/// A command that prints JSON, and the part of it that K3s sets.
const DOCUMENTS: &[(&str, &str)] = &[
    ("kubectl get --raw /.well-known/openid-configuration", "issuer: https://kubernetes.default.svc.cluster.local"),
    (
        "kubectl get --raw /api/v1/nodes/$node/proxy/configz",
        "kubeletconfig: {
            allowedUnsafeSysctls: [net.ipv4.ip_forward, net.ipv6.conf.all.forwarding],
            authentication: {anonymous: {enabled: false}, webhook: {enabled: true}},
            authorization: {mode: Webhook},
            cgroupDriver: cgroupfs,
            clusterDNS: [10.43.0.10],
            clusterDomain: cluster.local,
            evictionHard: {imagefs.available: 5%, nodefs.available: 5%, memory.available: null, nodefs.inodesFree: null},
            evictionMinimumReclaim: {imagefs.available: 10%, nodefs.available: 10%},
            evictionPressureTransitionPeriod: 300s,
            failSwapOn: false,
            imageGCHighThresholdPercent: 85,
            imageGCLowThresholdPercent: 80,
            imageMinimumGCAge: 120s,
            maxPods: 110,
            nodeStatusReportFrequency: 300s,
            nodeStatusUpdateFrequency: 10s,
            serializeImagePulls: false,
            staticPodPath: /var/lib/skiff/agent/pod-manifests}",
    ),
    (
        "cat agent/etc/cni/net.d/*.conflist",
        "{cniVersion: 1.0.0, plugins: [
            {bridge: cni0, forceAddress: true, hairpinMode: true, isDefaultGateway: true, ipam: {routes: [{dst: 10.42.0.0/16}]}},
            {type: portmap, capabilities: {portMappings: true}},
            {type: bandwidth, capabilities: {bandwidth: true}}]}",
    ),
];

/// Lines of the configuration as containerd reads it.
const CONTAINERD: &[&str] = &[
    "SystemdCgroup = false",
    "default_runtime_name = 'runc'",
    "device_ownership_from_security_context = false",
    "disable_snapshot_annotations = true",
    "enable_selinux = false",
    "enable_unprivileged_icmp = true",
    "enable_unprivileged_ports = true",
    "runtime_type = 'io.containerd.runc.v2'",
    "stream_server_address = '127.0.0.1'",
    "stream_server_port = '10010'",
];

fn run(host: &Host, command: &str) -> Result<String, String> {
    host.try_script(&format!("{PRELUDE}{command}"))
}

/// What a document has at the keys of another.
fn part(document: &Value, keys: &Value) -> Value {
    match (document, keys) {
        (_, Value::Object(keys)) => {
            keys.iter().map(|(key, below)| (key, part(&document[key], below))).collect()
        }
        (Value::Array(items), _) => {
            items.iter().enumerate().map(|(at, item)| part(item, &keys[at])).collect()
        }
        _ => document.clone(),
    }
}

#[test]
fn a_server_without_settings_has_the_defaults_of_k3s() {
    // A `Node` of the testbed has eviction thresholds of its own.
    let lab = Lab::start();
    let host = lab.host(1, None);
    // A new network namespace has it on.
    host.script("echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables");
    let cgroup = format!("--kubelet-arg=cgroup-root={}", host.cgroup_root());
    host.daemon("skiff", &[crate::SKIFF, "server", "--disable=traefik", &cgroup]);
    eventually("the node is Ready", || {
        run(&host, "kubectl wait --for condition=Ready node/$node; kubectl get serviceaccount default")
    });
    run(&host, SET_UP).unwrap();
    for (setting, value, command) in COMMANDS {
        eventually(setting, || {
            expect_eq(run(&host, command)?.split_whitespace().collect::<Vec<_>>().join(" "), *value)
        });
    }
    for (command, expected) in DOCUMENTS {
        let document = serde_json::from_str(&eventually(command, || run(&host, command))).unwrap();
        assert_eq!(part(&document, &yaml(expected)), yaml(expected), "{command}");
    }
    let dump =
        run(&host, "containerd -c agent/etc/containerd/config.toml config dump").unwrap().replace('"', "'");
    for line in CONTAINERD {
        assert!(dump.lines().any(|found| found.trim() == *line), "no {line:?} in:\n{dump}");
    }
}
