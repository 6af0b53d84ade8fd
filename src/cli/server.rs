//! The flags of `skiff server`: K3s's, with K3s's defaults. What waits for parts
//! that are not built yet is accepted without effect where that does no harm,
//! and refused by name where it would promise what does not happen.

use super::flag::{Effect, Flag, Group, Kind, Table};
use super::table::{off, on};
use super::{node, snapshots};

use Group::{Cluster, Components, Database, Logging, Network, Node, Server};
use Kind::{Bool, Choice, Duration, Int, List, Strings, Text};

/// Where the settings are, unless `--config` says otherwise.
pub(crate) const CONFIG_FILE: &str = "/etc/skiff/config.yaml";

/// The flags of `skiff server`.
pub(crate) static SERVER: Table = Table { command: "skiff server", prefix: "SKIFF_", flags: &FLAGS };

static FLAGS: [Flag; OWN.len() + node::FLAGS.len()] = node::after(OWN);

/// Builds a flag that is refused when it is given.
pub(super) const fn no(name: &'static str, kind: Kind, default: &'static str, why: &'static str) -> Flag {
    Flag { group: Group::Refused, effect: Effect::Refused(why), ..off(name, kind, default, why) }
}

const NO_PACKAGES: &str = "nothing is packaged yet";

#[rustfmt::skip] // one line a flag reads better than eight
const OWN: &[Flag] = &[
    on(Logging, "config", Text, CONFIG_FILE, "YAML file with settings, and beside it the folder <file>.d with more of them, read in the order of their names.")
        .or(&["c", "config-file"]),
    on(Logging, "debug", Bool, "false", "Log more."),
    on(Logging, "v", Int, "0", "Verbosity; from 4 on as --debug."),
    on(Logging, "log", Text, "", "File to write the log to, instead of stderr.").or(&["l"]),
    on(Logging, "alsologtostderr", Bool, "false", "With --log: write to stderr too."),
    off("vmodule", Text, "", "verbosity is not set by source file"),

    on(Server, "bind-address", Text, "0.0.0.0", "Address that the server and its kubelet listen on."),
    on(Server, "https-listen-port", Int, "6443", "Port of the Kubernetes API and of the supervisor."),
    on(Server, "advertise-address", Text, "", "Address the other nodes reach this server by; the node's address if not given."),
    on(Server, "advertise-port", Int, "0", "Port they reach it by; 0 for the port it listens on."),
    on(Server, "tls-san", List, "", "More names and addresses for the certificate of that port: a load balancer's, say."),
    on(Server, "supervisor-metrics", Bool, "false", "Serve /metrics on that port, to who shows a server's token or certificate."),
    on(Server, "write-kubeconfig", Text, "", "File to write an administrator's kubeconfig to; it is in server/cred/admin.kubeconfig of the data folder too.").or(&["o"]),
    on(Server, "write-kubeconfig-mode", Text, "600", "Mode of that file, as chmod takes it."),
    off("tls-san-security", Bool, "true", "names in the certificate are those of --tls-san alone, which is what this asks for"),

    on(Network, "cluster-cidr", List, "10.42.0.0/16", "Networks of pods, one for IPv4 and one for IPv6, of which each node gets a part; the same on every server."),
    on(Network, "service-cidr", List, "10.43.0.0/16", "Networks of services; the same on every server."),
    on(Network, "service-node-port-range", Text, "30000-32767", "Ports for services on nodes; the same on every server."),
    on(Network, "cluster-dns", List, "10.43.0.10", "Addresses of the cluster's DNS; the same on every server."),
    on(Network, "cluster-domain", Text, "cluster.local", "Domain of the cluster; the same on every server."),
    on(Network, "flannel-backend", Choice(&["vxlan", "host-gw", "wireguard-native", "none"]), "vxlan", "With none, another CNI plugin gives pods their network, from /etc/cni/net.d and /opt/cni/bin. With any other they get a bridge on their node, and do not reach pods of other nodes yet. The same on every server."),
    on(Network, "flannel-ipv6-masq", Bool, "false", "Masquerade IPv6 of pods; the same on every server."),
    on(Network, "flannel-external-ip", Bool, "false", "Connect nodes by their external addresses; the same on every server."),
    on(Network, "egress-selector-mode", Choice(&["agent", "pod", "cluster", "disabled"]), "agent", "How the API server reaches nodes; the same on every server. With every value it reaches kubelets and pods through the nodes' tunnels, as K3s does with pod."),
    off("servicelb-namespace", Text, "kube-system", NO_PACKAGES),

    on(Cluster, "data-dir", Text, "/var/lib/skiff", "Folder of everything that is kept.").or(&["d"]),
    on(Cluster, "token", Text, "", "Secret that servers and agents join with; made by the first server if not given. Better in a file: arguments can be seen by others.").or(&["t"]),
    on(Cluster, "token-file", Text, "", "File with that secret."),
    on(Cluster, "agent-token", Text, "", "Secret that only agents can join with."),
    on(Cluster, "agent-token-file", Text, "", "File with that secret."),
    on(Cluster, "certificate-lifetime", Duration, "8760h0m0s", "How long this server's certificates are good, and those it makes for nodes. They are renewed while it runs, 120 days before their end or for the last third of a shorter life."),
    on(Cluster, "secrets-encryption", Bool, "false", "Encrypt Kubernetes' secrets in the datastore, from the beginning of a cluster; in one that runs, skiff secrets-encrypt enable does."),
    off("secrets-encryption-provider", Choice(&["aescbc", "secretbox"]), "aescbc", "secrets are encrypted with AES-256-GCM, which is authenticated"),
    on(Cluster, "server", Text, "", "URL of a server to join; has no effect once this server's own data is there.").or(&["s", "url"]),
    on(Cluster, "cluster-init", Bool, "false", "Start a new cluster: what a server without --server does anyway; every server can be joined."),
    on(Cluster, "cluster-reset", Bool, "false", "Make a cluster of this server alone, with its data or that of a snapshot, and end. The old data is moved aside, the other servers join anew."),
    on(Cluster, "cluster-reset-restore-path", Text, "", "With --cluster-reset: the snapshot to restore, by its name, as a file, or as an s3:// URL; of etcd, K3s and RKE2 too."),
    on(Cluster, "to-revision", Int, "0", "With --cluster-reset-restore-path: only what was written up to this revision."),
    on(Cluster, "to-time", Text, "", "The same up to a moment, as in 2026-01-31T03:00:00Z."),
    on(Cluster, "bump-revision", Int, "0", "With --cluster-reset: raise the revision by this much and mark all before as compacted, so that clients that saw later revisions read everything anew."),

    on(Database, "datastore-endpoint", Text, "", "A datastore instead of the servers' own store: a database by postgres://, mysql:// or sqlite://, or an etcd elsewhere by https://a:2379,b:2379."),
    on(Database, "datastore-cafile", Text, "", "Authorities (PEM) for the datastore's certificate."),
    on(Database, "datastore-certfile", Text, "", "Certificate (PEM) to show to the datastore."),
    on(Database, "datastore-keyfile", Text, "", "Its private key (PEM)."),
    on(Database, "etcd-learner-timeout", Duration, "5m0s", "A server that joins and whose store gets nothing new for this long is removed again, so that others can join."),
    on(Database, "datastore-max-idle-connections", Int, "20", "Idle connections to the database to keep; 0 for the default, below 0 for none."),
    on(Database, "datastore-max-open-connections", Int, "0", "Connections to the database at a time, at least 8; 0 or less for as many as is sensible."),
    on(Database, "datastore-connection-max-lifetime", Duration, "0s", "Age at which a connection to the database is replaced; 0 for never."),
    on(Database, "datastore-connection-max-idle-time", Duration, "2m0s", "Time a connection to the database may be idle; 0 for any."),
    on(Database, "etcd-expose-metrics", Bool, "false", "Serve the store's metrics on the node's address at port 2381, not on loopback alone."),
    on(Database, "etcd-arg", Strings, "", "A flag of skiff etcd for the store, as flag=value; may be given several times."),

    snapshots::DISABLE, snapshots::NAME, snapshots::SCHEDULE, snapshots::RETENTION, snapshots::ARCHIVE, snapshots::RECONCILE,
    snapshots::DIR, snapshots::COMPRESS, snapshots::COMPRESSION, snapshots::KEY_FILE,
    snapshots::S3, snapshots::S3_ENDPOINT, snapshots::S3_ENDPOINT_CA, snapshots::S3_SKIP_VERIFY, snapshots::S3_ACCESS_KEY,
    snapshots::S3_SECRET_KEY, snapshots::S3_SESSION_TOKEN, snapshots::S3_BUCKET, snapshots::S3_LOOKUP, snapshots::S3_REGION,
    snapshots::S3_FOLDER, snapshots::S3_PROXY, snapshots::S3_INSECURE, snapshots::S3_TIMEOUT, snapshots::S3_RETENTION,
    snapshots::S3_CONFIG_SECRET,

    on(Components, "disable", List, "", "Packaged components to leave out (coredns, servicelb, traefik, local-storage, metrics-server, runtimes); the same on every server. None is packaged yet."),
    on(Components, "disable-cloud-controller", Bool, "false", "Leave the cloud controller out; the same on every server. None is built in yet."),
    on(Components, "disable-kube-proxy", Bool, "false", "Leave kube-proxy out; the same on every server. None is built in yet."),
    on(Components, "disable-network-policy", Bool, "false", "Leave network policies out; the same on every server. None are built in yet."),
    on(Components, "disable-helm-controller", Bool, "false", "Leave the Helm controller out; the same on every server. None is built in yet."),
    on(Components, "embedded-registry", Bool, "false", "Nodes share images; the same on every server. None do yet."),
    on(Components, "disable-etcd", Bool, "false", "Keep no store here, but use that of the servers joined by --server."),
    on(Components, "disable-apiserver", Bool, "false", "Be no API server: nodes are sent to other servers."),
    on(Components, "disable-controller-manager", Bool, "false", "Leave the controllers out: other servers bring objects in order."),
    on(Components, "disable-scheduler", Bool, "false", "Leave the scheduler out: other servers give pods to nodes."),
    on(Components, "kube-apiserver-arg", Strings, "", "A flag of the API server, as flag=value; may be given several times. Those of admission, authentication, encryption at rest, TLS and the audit log are honoured. Any other is refused where ignoring it would weaken safety, and else named in a warning."),
    on(Components, "kube-controller-manager-arg", Strings, "", "A flag of the controller manager, as flag=value; may be given several times. terminated-pod-gc-threshold is honoured; any other is refused or named in a warning."),
    on(Components, "kube-controller-arg", Strings, "", "The older name of --kube-controller-manager-arg."),
    on(Components, "kube-scheduler-arg", Strings, "", "A flag of the scheduler, as flag=value; may be given several times. None is honoured; each is named in a warning."),
    on(Components, "disable-agent", Bool, "false", "Be no node: run neither containerd nor the kubelet, and register no Node."),

    no("rootless", Bool, "false", "running pods needs root; the control plane alone runs without it, and without this flag"),
    off("kube-cloud-controller-manager-arg", Strings, "", "there is no cloud controller"),
    off("write-kubeconfig-group", Text, "", "the file belongs to the group of who starts the server"),
    off("helm-job-image", Text, "", NO_PACKAGES),
    off("default-local-storage-path", Text, "", NO_PACKAGES),
    off("kine-tls", Bool, "false", "the store is called directly, not over a socket"),

    on(Node, "node-name", Text, "", "Name of this node, in lower case; the host's if not given."),
    on(Node, "with-node-id", Bool, "false", "Append a fixed random id to the node's name."),
    on(Node, "node-ip", List, "", "Addresses of this node; the one towards the default route, or else another of the host, if not given."),
    off("lb-server-port", Int, "6444", "the balancer of a server's node takes a free port"),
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
