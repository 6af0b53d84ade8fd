//! The names, labels and ports of a cluster's objects on the host. They are k3k's where k3k has such an object.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};
use skiff_kube::Selector;

/// On every object of a cluster: the cluster's name.
pub const CLUSTER_LABEL: &str = "k3k.io/clusterName";
/// On a namespace: the policy that holds in it.
pub const POLICY_LABEL: &str = "policy.k3k.io/policy-name";
/// On a Cluster, as `true`: its claims outlive it.
pub const KEEP_DATA: &str = "skiff.io/keep-data";
/// On every object of a cluster: its [`Component`].
pub(crate) const COMPONENT_LABEL: &str = "skiff.io/component";
/// The key of a token's Secret.
pub const TOKEN_KEY: &str = "token";
/// The key of a kubeconfig's Secret.
pub(crate) const KUBECONFIG_KEY: &str = "kubeconfig.yaml";
/// The longest name of a cluster: its servers' `controller-revision-hash` must be a label value.
pub const MAX_NAME: usize = 40;

/// The port of the cluster's Service.
pub(crate) const SERVICE_PORT: u16 = 443;
pub(crate) const SERVER_PORT: u16 = 6443;
pub(crate) const KUBELET_PORT: u16 = 10250;
/// Where the virtual kubelet, which is not root, serves DNS.
pub(crate) const DNS_PORT: u16 = 5353;

/// Whose object it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    Server,
    Agent,
    Kubelet,
    /// A copy of an object of the inner cluster.
    Workload,
}

impl Component {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Component::Server => "server",
            Component::Agent => "agent",
            Component::Kubelet => "kubelet",
            Component::Workload => "workload",
        }
    }

    pub(crate) fn labels(self, cluster: &str) -> BTreeMap<String, String> {
        strings([(CLUSTER_LABEL, cluster), (COMPONENT_LABEL, self.as_str())])
    }

    pub(crate) fn selector(self, cluster: &str) -> Selector {
        let labels = format!("{CLUSTER_LABEL}={cluster},{COMPONENT_LABEL}={}", self.as_str());
        Selector { labels, fields: String::new() }
    }
}

/// Selects every object that was made for a cluster. Users put the first label on their own, to let its pods reach them.
pub(crate) fn selector(cluster: &str) -> Selector {
    Selector { labels: format!("{CLUSTER_LABEL}={cluster},{COMPONENT_LABEL}"), fields: String::new() }
}

/// The labels of a Secret that is to be deleted with the cluster, or kept with its data.
pub fn secret_labels(cluster: &str) -> BTreeMap<String, String> {
    Component::Server.labels(cluster)
}

pub(crate) fn strings<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// `k3k-CLUSTER-PART`.
pub fn of(cluster: &str, part: &str) -> String {
    format!("k3k-{cluster}-{part}")
}

/// The pod of a server, its Service and its Node.
pub(crate) fn server(cluster: &str, ordinal: usize) -> String {
    of(cluster, &format!("server-{ordinal}"))
}

/// 80 bits of a hash, so that no tenant can find a name that collides with another's.
pub(crate) fn digest(parts: &[&str]) -> String {
    Sha256::digest(parts.join("\0"))[..10].iter().map(|byte| format!("{byte:02x}")).collect()
}
