//! What K3s's objects say of the cluster's settings and credentials.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use skiff_control_plane::token::BootstrapToken;
use skiff_kube::core::{ConfigMap, Secret, Service};
use skiff_kube::{Object, ObjectKey, jiff};

use crate::object::Unstructured;
use crate::packaged;

/// The findings.
#[derive(Default)]
#[non_exhaustive]
pub struct Survey {
    /// The arguments of a server's last start, with secrets masked.
    pub server_args: Vec<String>,
    /// The names that K3s's certificate had, other than those that every server's has.
    pub tls_sans: Vec<String>,
    /// The default directory of local-path volumes.
    pub local_storage_path: Option<String>,
    /// There is a ConfigMap `coredns-custom`.
    pub has_custom_coredns: bool,
    pub(crate) servers: BTreeSet<String>,
    /// The hashes of node passwords, by node.
    pub(crate) node_passwords: BTreeMap<String, String>,
    pub(crate) bootstrap_tokens: Vec<BootstrapToken>,
    /// The Services of K3s's load balancer.
    pub(crate) load_balancers: Vec<ObjectKey>,
    /// The keys that are left out.
    pub(crate) dropped: BTreeSet<Vec<u8>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LocalPathConfig {
    node_path_map: Vec<NodePaths>,
}

#[derive(Deserialize)]
struct NodePaths {
    node: String,
    paths: Vec<String>,
}

impl Survey {
    /// Takes note of an object. `skipped` are the packaged manifests that the user has taken charge of.
    pub(crate) fn add(&mut self, key: &[u8], object: &Unstructured, skipped: &BTreeSet<String>) {
        let load_balancer = packaged::load_balancer_of(object);
        if load_balancer.is_some() || packaged::is_replaced(object, skipped) {
            self.dropped.insert(key.to_vec());
            self.load_balancers.extend(load_balancer);
            if let Some(service) = object.typed::<Service>() {
                let endpoints =
                    format!("/registry/services/endpoints/{}/{}", service.namespace(), service.name());
                let addresses = service.spec.into_iter().flat_map(|spec| spec.cluster_ips).flatten();
                let addresses = addresses.map(|address| format!("/registry/ipaddresses/{address}"));
                self.dropped.extend(addresses.chain([endpoints]).map(String::into_bytes));
            }
        }
        match (object.kind(), object.namespace(), object.name()) {
            ("Node", "", name) => {
                let has_role = |role| object.label(&format!("node-role.kubernetes.io/{role}")).is_some();
                if has_role("control-plane") || has_role("etcd") {
                    self.servers.insert(name.to_owned());
                    let args = object
                        .annotation("k3s.io/node-args")
                        .and_then(|args| serde_json::from_str(args).ok());
                    self.server_args = args.unwrap_or_else(|| self.server_args.clone());
                }
            }
            ("ConfigMap", "kube-system", "coredns-custom") => self.has_custom_coredns = true,
            ("ConfigMap", "kube-system", "local-path-config") => {
                self.local_storage_path = object.typed().and_then(default_path);
            }
            ("Secret", "kube-system", "k3s-serving") => {
                let annotations = object.metadata.annotations.iter().flatten();
                let names = annotations.filter(|(key, _)| key.starts_with("listener.cattle.io/cn-"));
                let is_common = |name: &str| {
                    ["localhost", "127.0.0.1", "::1", "kubernetes"].contains(&name)
                        || name.starts_with("kubernetes.default")
                };
                self.tls_sans = names.map(|(_, name)| name.clone()).filter(|name| !is_common(name)).collect();
            }
            ("Secret", "kube-system", name) => {
                let Some(secret) = object.typed::<Secret>() else { return };
                if let (Some(node), Some(hash)) =
                    (name.strip_suffix(".node-password.k3s"), text(&secret, "hash"))
                {
                    self.node_passwords.insert(node.to_owned(), hash);
                }
                self.bootstrap_tokens.extend(bootstrap_token(&secret));
            }
            _ => {}
        }
    }
}

fn default_path(config: ConfigMap) -> Option<String> {
    let config: LocalPathConfig = serde_json::from_str(config.data?.get("config.json")?).ok()?;
    let default =
        config.node_path_map.into_iter().find(|entry| entry.node == "DEFAULT_PATH_FOR_NON_LISTED_NODES");
    default?.paths.into_iter().next()
}

fn text(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()
}

/// A token of `k3s token create`, unless it cannot authenticate.
fn bootstrap_token(secret: &Secret) -> Option<BootstrapToken> {
    let has_usage =
        |usage: &&str| text(secret, &format!("usage-bootstrap-{usage}")).as_deref() == Some("true");
    let id = text(secret, "token-id").filter(|id| secret.name() == format!("bootstrap-token-{id}"))?;
    if secret.type_.as_deref() != Some("bootstrap.kubernetes.io/token") || !has_usage(&"authentication") {
        return None;
    }
    let expires = match text(secret, "expiration") {
        Some(time) => Some(u64::try_from(time.parse::<jiff::Timestamp>().ok()?.as_second()).ok()?),
        None => None,
    };
    let groups = text(secret, "auth-extra-groups").unwrap_or_default();
    Some(BootstrapToken {
        id,
        secret: text(secret, "token-secret")?,
        expires,
        usages: ["authentication", "signing"].into_iter().filter(has_usage).map(str::to_owned).collect(),
        groups: groups.split(',').filter(|group| !group.is_empty()).map(str::to_owned).collect(),
        description: text(secret, "description").unwrap_or_default(),
    })
}
