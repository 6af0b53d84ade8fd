//! The flags of `skiff server`, with K3s's names and defaults. A flag of an unimplemented feature is accepted
//! without effect if that is harmless, and otherwise refused by name.

use super::flag::{Effect, Flag, Group, Kind, Table, off, on};
use super::{node, snapshots};

use Group::{Cluster, Components, Database, Logging, Network, Node, Server};
use Kind::{Bool, Choice, Duration, Int, List, Strings, Text};

/// The config file, unless `--config` overrides it.
pub(crate) const CONFIG_FILE: &str = "/etc/skiff/config.yaml";

/// The copy of the admin kubeconfig that has `--write-kubeconfig-mode`, unless `--write-kubeconfig` names another.
pub(crate) const KUBECONFIG_COPY: &str = "/etc/skiff/skiff.yaml";

const ONE_PORT: &str = "the API server and the supervisor share --bind-address and --https-listen-port";
const NO_CLOUD: &str = "there is no cloud controller manager";

/// The flags of `skiff server`.
pub(crate) static SERVER: Table = Table { command: "skiff server", prefix: "SKIFF_", flags: &FLAGS };

static FLAGS: [Flag; OWN.len() + node::FLAGS.len()] = node::after(OWN);

/// Builds a flag that is refused when it is given.
pub(super) const fn no(name: &'static str, kind: Kind, default: &'static str, why: &'static str) -> Flag {
    Flag { group: Group::Refused, effect: Effect::Refused(why), ..off(name, kind, default, why) }
}

#[rustfmt::skip] // one line a flag reads better than eight
const OWN: &[Flag] = &[
    on(Logging, "config", Text, CONFIG_FILE, "YAML config file. Drop-in files in <file>.d are read after it, in name order.")
        .or(&["c", "config-file"]),
    on(Logging, "debug", Bool, "false", "Enable debug logging."),
    on(Logging, "v", Int, "0", "Log verbosity; 4 or higher is the same as --debug."),
    on(Logging, "log", Text, "", "Log to this file instead of stderr.").or(&["l"]),
    on(Logging, "alsologtostderr", Bool, "false", "With --log, also log to stderr."),
    off("vmodule", Text, "", "per-file log verbosity is not supported"),

    on(Server, "bind-address", Text, "0.0.0.0", "Address the server and its kubelet listen on. Defaults to :: where the cluster or the node has IPv6."),
    on(Server, "https-listen-port", Int, "6443", "HTTPS port of the Kubernetes API and the supervisor."),
    on(Server, "advertise-address", Text, "", "IP address advertised to other nodes. Defaults to the node IP."),
    on(Server, "advertise-port", Int, "0", "Port advertised to other nodes; 0 uses --https-listen-port."),
    on(Server, "control-plane-vip", Text, "", "Virtual IPv4 or IPv6 address of the API: a free address in the servers' subnet, which one ready server holds. Added to the serving certificate."),
    on(Server, "control-plane-vip-interface", Text, "", "Network interface for --control-plane-vip. Defaults to the one in that address's subnet."),
    on(Server, "tls-san", List, "", "Additional hostnames and IP addresses (SANs) for the serving certificate, such as a load balancer's."),
    on(Server, "supervisor-metrics", Bool, "false", "Serve /metrics on the HTTPS port to clients with the server token or a server's certificate."),
    on(Server, "write-kubeconfig", Text, "", "Write a copy of the admin kubeconfig (<data-dir>/server/cred/admin.kubeconfig) to this file. Defaults to /etc/skiff/skiff.yaml if a mode or a group is set.").or(&["o"]),
    on(Server, "write-kubeconfig-mode", Text, "600", "Octal file mode of that copy."),
    on(Server, "write-kubeconfig-group", Text, "", "Group of that copy: an ID, or a name in /etc/group."),
    off("write-kubeconfig-name", Text, "default", "the cluster, user and context of the kubeconfig are named default"),
    off("supervisor-port", Int, "0", ONE_PORT),
    off("apiserver-port", Int, "0", ONE_PORT),
    off("apiserver-bind-address", Text, "", ONE_PORT),
    off("tls-san-security", Bool, "true", "SANs are never added from client requests, only from --tls-san"),

    on(Network, "cluster-cidr", List, "10.42.0.0/16", "Pod CIDRs, one per IP family; each node is allocated a subnet. Defaults to fd00:42::/56 on a node whose address is IPv6. Must match on all servers."),
    on(Network, "service-cidr", List, "10.43.0.0/16", "Service CIDRs, one per IP family; the first is the primary family. Defaults to fd00:43::/112 on a node whose address is IPv6. Must match on all servers."),
    on(Network, "service-node-port-range", Text, "30000-32767", "Port range for NodePort Services. Must match on all servers."),
    on(Network, "cluster-dns", List, "10.43.0.10", "Cluster DNS IP addresses. Defaults to address 10 of each Service CIDR. Must match on all servers."),
    on(Network, "cluster-domain", Text, "cluster.local", "Cluster domain. Must match on all servers."),
    on(Network, "cluster-dns-provider", Choice(&["builtin", "coredns"]), "builtin", "What answers at --cluster-dns: the DNS server in every node, or a CoreDNS Deployment. Must match on all servers."),
    on(Network, "flannel-backend", Choice(&["vxlan", "host-gw", "wireguard-native", "none"]), "vxlan", "How pod traffic passes between nodes. With none, pod networking is left to a CNI plugin in /etc/cni/net.d and /opt/cni/bin. Must match on all servers."),
    on(Network, "flannel-ipv6-masq", Bool, "false", "Masquerade IPv6 pod traffic. Must match on all servers."),
    on(Network, "flannel-external-ip", Bool, "false", "Use the nodes' external IP addresses for traffic between nodes. Must match on all servers."),
    on(Network, "egress-selector-mode", Choice(&["agent", "pod", "cluster", "disabled"]), "agent", "How the API server reaches kubelets and pods: agent (through the node's tunnel, else directly), pod (the proxies through the tunnel only), cluster (through any node's tunnel), disabled (directly). Must match on all servers."),
    off("servicelb-namespace", Text, "kube-system", "the service load balancer runs no pods"),

    on(Cluster, "data-dir", Text, "/var/lib/skiff", "Data directory.").or(&["d"]),
    on(Cluster, "token", Text, "", "Token that servers and agents join with; generated by the first server if unset. Prefer --token-file: other users can see command-line arguments.").or(&["t"]),
    on(Cluster, "token-file", Text, "", "File containing the token."),
    on(Cluster, "agent-token", Text, "", "Token that only agents can join with."),
    on(Cluster, "agent-token-file", Text, "", "File containing the token."),
    on(Cluster, "certificate-lifetime", Duration, "8760h0m0s", "Validity period of this server's certificates and those it issues to nodes. They are renewed at runtime, 120 days before expiry or in the last third of a shorter lifetime."),
    on(Cluster, "secrets-encryption", Bool, "false", "Encrypt Secrets at rest in a new cluster. For an existing cluster, run skiff secrets-encrypt enable."),
    off("secrets-encryption-provider", Choice(&["aescbc", "secretbox"]), "aescbc", "Secrets are always encrypted with AES-256-GCM, an authenticated cipher"),
    on(Cluster, "server", Text, "", "URL of a server to join. Ignored once this server has its own datastore, and with --datastore-endpoint.").or(&["s", "url"]),
    on(Cluster, "cluster-init", Bool, "false", "Initialize a new cluster. This is the default without --server; every server can be joined."),
    on(Cluster, "cluster-reset", Bool, "false", "Reset the cluster to this server as its only member, from its own data or a snapshot, then exit. The old data is moved aside and the other servers rejoin."),
    on(Cluster, "cluster-reset-restore-path", Text, "", "With --cluster-reset: snapshot to restore, as a name, file path or s3:// URL. etcd, K3s and RKE2 snapshots are accepted."),
    on(Cluster, "cluster-reset-new-id", Bool, "false", "With --cluster-reset: restore a copy as a separate cluster, with an ID of its own. The original may keep running."),
    on(Cluster, "to-revision", Int, "0", "With --cluster-reset-restore-path: restore up to this revision."),
    on(Cluster, "to-time", Text, "", "With --cluster-reset-restore-path: restore up to this RFC 3339 time, such as 2026-01-31T03:00:00Z."),
    on(Cluster, "bump-revision", Int, "-1", "With --cluster-reset: increase the revision by this amount and mark earlier revisions as compacted, so that clients that saw later revisions relist. -1 chooses an amount that is large enough; 0 keeps the revision and the history."),

    on(Database, "datastore-endpoint", Text, "", "External datastore to use instead of the embedded one: a postgres://, mysql:// or sqlite:// URL, or etcd endpoints such as https://a:2379,b:2379."),
    on(Database, "accept-datastore", Text, "", "Serve an empty, foreign or outdated datastore in place of the cluster epoch with this number, which the refusal prints. With --cluster-reset: replace that epoch by another cluster's snapshot."),
    on(Database, "datastore-cafile", Text, "", "CA bundle (PEM) for verifying the datastore's certificate."),
    on(Database, "datastore-certfile", Text, "", "Client certificate (PEM) for the datastore."),
    on(Database, "datastore-keyfile", Text, "", "Private key (PEM) for that certificate."),
    on(Database, "etcd-learner-timeout", Duration, "5m0s", "Remove a joining server (learner) that makes no progress for this long, so that others can join."),
    on(Database, "etcd-dead-member-timeout", Duration, "0s", "Remove a voting member that has been unreachable for this long, once a server that joined after its failure has caught up. At least 10s; 0 never removes one."),
    on(Database, "datastore-stop-on-lost-commits", Bool, "false", "Stop serving until restarted when a failover of the SQL database has lost commits, instead of continuing without them."),
    on(Database, "datastore-max-idle-connections", Int, "20", "Maximum number of idle database connections; 0 uses the default, a negative value keeps none."),
    on(Database, "datastore-max-open-connections", Int, "0", "Maximum number of open database connections, at least 8; 0 or less chooses automatically."),
    on(Database, "datastore-connection-max-lifetime", Duration, "0s", "Maximum lifetime of a database connection; 0 for no limit."),
    on(Database, "datastore-connection-max-idle-time", Duration, "2m0s", "Maximum idle time of a database connection; 0 for no limit."),
    on(Database, "etcd-advertise-address", Text, "", "IP address at which other servers reach the embedded datastore, where that is not the node IP, as behind NAT or a Service. It then listens on all addresses."),
    on(Database, "etcd-expose-metrics", Bool, "false", "Serve the embedded datastore's metrics on port 2381 of the node IP as well as on loopback."),
    on(Database, "etcd-arg", Strings, "", "Extra skiff etcd flag for the embedded datastore, as flag=value. Repeatable."),

    snapshots::DISABLE, snapshots::NAME, snapshots::SCHEDULE, snapshots::RETENTION, snapshots::ARCHIVE, snapshots::RECONCILE,
    snapshots::DIR, snapshots::COMPRESS, snapshots::COMPRESSION, snapshots::KEY_FILE,
    snapshots::S3, snapshots::S3_ENDPOINT, snapshots::S3_ENDPOINT_CA, snapshots::S3_SKIP_VERIFY, snapshots::S3_ACCESS_KEY,
    snapshots::S3_SECRET_KEY, snapshots::S3_SESSION_TOKEN, snapshots::S3_BUCKET, snapshots::S3_LOOKUP, snapshots::S3_REGION,
    snapshots::S3_FOLDER, snapshots::S3_PROXY, snapshots::S3_INSECURE, snapshots::S3_TIMEOUT, snapshots::S3_RETENTION,
    snapshots::S3_CONFIG_SECRET,

    on(Components, "disable", List, "", "Packaged components to disable (coredns, servicelb, traefik, local-storage, metrics-server, runtimes). Their objects are deleted, as are those of a file or directory of any listed name in server/manifests. coredns is the cluster DNS of either provider; runtimes is the RuntimeClasses. Must match on all servers."),
    on(Components, "disable-cloud-controller", Bool, "false", "Leave the Nodes' providerID and instance type to an external cloud provider. The service load balancer keeps running. Must match on all servers."),
    on(Components, "disable-kube-proxy", Bool, "false", "Disable the service proxy; nodes remove its rules at their next start. Must match on all servers."),
    on(Components, "disable-network-policy", Bool, "false", "Do not enforce NetworkPolicies; nodes remove their rules at their next start. Must match on all servers."),
    on(Components, "disable-helm-controller", Bool, "false", "Disable the Helm controller; installed releases stay. Must match on all servers."),
    on(Components, "helm-job-image", Text, "", "Image with helm for the Jobs of HelmCharts that name none. Default: the pinned one."),
    on(Components, "helm-controller-arg", Strings, "", "Extra Helm controller flag, as flag=value. Repeatable. default-job-image is the same as --helm-job-image; any other is logged as a warning."),
    on(Components, "default-local-storage-path", Text, "", "Directory of local-path volumes on every node. Default: <data-dir>/storage."),
    on(Components, "local-storage-keep-deleted", Duration, "0s", "Keep the data of deleted local-path volumes for this long, or until the disk runs low, for skiff history restore. The StorageClass parameter keepDeleted overrides it. 0 deletes at once."),
    on(Components, "embedded-registry", Bool, "false", "Share images between nodes with Spegel, for the registries that registries.yaml lists as mirrors. Must match on all servers."),
    on(Components, "disable-etcd", Bool, "false", "Do not run the embedded datastore; use that of the cluster joined with --server."),
    on(Components, "disable-apiserver", Bool, "false", "Do not run the API server; nodes are directed to other servers."),
    on(Components, "disable-controller-manager", Bool, "false", "Do not run the controller manager on this server."),
    on(Components, "disable-scheduler", Bool, "false", "Do not run the scheduler on this server."),
    on(Components, "kube-apiserver-arg", Strings, "", "Extra API server flag, as flag=value. Repeatable. Admission, authentication, encryption at rest, TLS and audit log flags, service-node-port-range, kubelet-preferred-address-types and default-*-toleration-seconds are supported. Any other is refused if ignoring it would weaken security, and otherwise logged as a warning."),
    on(Components, "kube-controller-manager-arg", Strings, "", "Extra controller manager flag, as flag=value. Repeatable. controllers, enable-garbage-collector, terminated-pod-gc-threshold, node-cidr-mask-size*, kube-api-qps, kube-api-burst, horizontal-pod-autoscaler-*, leader-elect*, bind-address, secure-port, tls-min-version, tls-cipher-suites and the flags of node monitoring and eviction are supported; any other is refused or logged as a warning."),
    on(Components, "kube-controller-arg", Strings, "", "Older name of --kube-controller-manager-arg."),
    on(Components, "kube-scheduler-arg", Strings, "", "Extra scheduler flag, as flag=value. Repeatable. config, leader-elect*, bind-address, secure-port, tls-min-version and tls-cipher-suites are supported; any other is logged as a warning."),
    on(Components, "disable-agent", Bool, "false", "Do not run containerd or the kubelet, and do not register a Node."),

    no("rootless", Bool, "false", "running pods requires root; the control plane runs unprivileged without this flag"),
    off("kube-cloud-controller-manager-arg", Strings, "", NO_CLOUD),
    off("kube-cloud-controller-arg", Strings, "", NO_CLOUD),
    off("kine-tls", Bool, "false", "the datastore is called in process, not over a socket"),

    on(Node, "node-name", Text, "", "Node name, in lower case. Defaults to the hostname."),
    on(Node, "with-node-id", Bool, "false", "Append a persistent random ID to the node name."),
    on(Node, "node-ip", List, "", "IP addresses of this node. Defaults to the source address of the default route, or else another address of the host.").or(&["i"]),
    off("lb-server-port", Int, "6444", "the load balancer of a server's node uses an ephemeral port"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_refused_or_ignored_says_why() {
        for flag in SERVER.flags {
            let refused = matches!(flag.effect, Effect::Refused(_));
            assert_eq!(flag.group == Group::Refused, refused, "{}", flag.name);
        }
    }
}
