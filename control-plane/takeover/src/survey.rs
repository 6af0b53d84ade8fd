//! What K3s's objects say of the cluster's settings and credentials.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use skiff_control_plane::token::BootstrapToken;
use skiff_kube::core::{ConfigMap, Pod, Secret, Service};
use skiff_kube::{Object, ObjectKey, jiff};

use crate::object::Unstructured;
use crate::{Charts, packaged};

/// The findings.
#[derive(Default)]
#[non_exhaustive]
pub struct Survey {
    /// The arguments of a server's last start, with secrets masked. A flag has its value after `=`.
    pub server_args: Vec<String>,
    /// The names that K3s's certificate had, other than those that every server's has.
    pub tls_sans: Vec<String>,
    /// The default directory of local-path volumes.
    pub local_storage_path: Option<String>,
    /// There is a ConfigMap `coredns-custom`.
    pub has_custom_coredns: bool,
    /// K3s's Deployment of local-path-provisioner stays.
    pub keeps_provisioner: bool,
    /// The HelmCharts.
    pub charts: Charts,
    /// The images of containers with `imagePullPolicy: Never`.
    pub local_images: BTreeSet<String>,
    /// The paths of hostPath volumes, each with one of its pods.
    pub host_paths: BTreeMap<String, ObjectKey>,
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
        self.charts.add(object);
        match (object.kind(), object.namespace(), object.name()) {
            ("Pod", ..) => object.typed().into_iter().for_each(|pod| self.add_pod(pod)),
            ("Deployment", "kube-system", "local-path-provisioner") => {
                self.keeps_provisioner = !self.dropped.contains(key)
            }
            ("Node", "", name) => {
                let has_role = |role| object.label(&format!("node-role.kubernetes.io/{role}")).is_some();
                if has_role("control-plane") || has_role("etcd") {
                    self.servers.insert(name.to_owned());
                    let args = object
                        .annotation("k3s.io/node-args")
                        .and_then(|args| serde_json::from_str(args).ok());
                    self.server_args = args.map_or_else(|| self.server_args.clone(), rejoined);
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

    fn add_pod(&mut self, pod: Pod) {
        let (key, spec) = (pod.key(), pod.spec.unwrap_or_default());
        let containers = spec.containers.into_iter().chain(spec.init_containers.unwrap_or_default());
        let local = containers.filter(|container| container.image_pull_policy.as_deref() == Some("Never"));
        self.local_images.extend(local.filter_map(|container| container.image));
        let volumes = spec.volumes.into_iter().flatten();
        self.host_paths.extend(volumes.filter_map(|volume| Some((volume.host_path?.path, key.clone()))));
    }
}

/// K3s records `--flag=value` as two words, which would turn `--disable-network-policy=false` into true.
fn rejoined(words: Vec<String>) -> Vec<String> {
    let mut arguments: Vec<String> = Vec::new();
    for word in words {
        match arguments.last_mut().filter(|last| last.starts_with("--") && !last.contains('=')) {
            Some(flag) if !word.starts_with('-') => *flag = format!("{flag}={word}"),
            _ => arguments.push(word),
        }
    }
    arguments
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

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use serde_json::{Value, json};

    use super::*;

    /// Of objects whose keys are their names, with a `.skip` file for local-storage.
    fn survey(objects: &[Value]) -> Survey {
        let mut survey = Survey::default();
        for object in objects {
            let object = Unstructured::decode(object.to_string().as_bytes()).unwrap();
            survey.add(object.name().as_bytes(), &object, &BTreeSet::from(["local-storage".to_owned()]));
        }
        survey
    }

    #[test]
    fn a_recorded_flag_keeps_its_value() {
        let args = json!(["server", "--disable-network-policy", "false", "--debug", "--disable", "traefik"]);
        let node = |role: &str, args: Value| {
            json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": role,
                "labels": { format!("node-role.kubernetes.io/{role}"): "true" },
                "annotations": { "k3s.io/node-args": args.to_string() } } })
        };
        let found = survey(&[node("control-plane", args), node("worker", json!(["agent"]))]);
        assert_eq!(
            found.server_args,
            ["server", "--disable-network-policy=false", "--debug", "--disable=traefik"]
        );
    }

    #[test]
    fn only_objects_of_replaced_addons_are_dropped() {
        let owned = |kind: &str, namespace: &str, name: &str, addon: &str| {
            json!({ "apiVersion": "v1", "kind": kind, "metadata": { "namespace": namespace, "name": name, "annotations": {
                "objectset.rio.cattle.io/owner-gvk": "k3s.cattle.io/v1, Kind=Addon",
                "objectset.rio.cattle.io/owner-name": addon } } })
        };
        let found = survey(&[
            owned("ConfigMap", "kube-system", "packaged", "coredns"),
            owned("Service", "kube-system", "kube-dns", "coredns"),
            owned("ConfigMap", "shop", "in-another-namespace", "coredns"),
            owned("ConfigMap", "kube-system", "of-a-user", "mine"),
            owned("ConfigMap", "kube-system", "skipped", "local-storage"),
        ]);
        assert_eq!(found.dropped, BTreeSet::from([b"packaged".to_vec()]));
    }

    #[test]
    fn a_token_that_cannot_authenticate_does_not_become_valid() {
        let tokens = |key: &str, value: &str| {
            let mut data = json!({});
            let valid =
                [("token-id", "abcdef"), ("token-secret", "s"), ("usage-bootstrap-authentication", "true")];
            for (key, value) in valid.into_iter().chain([(key, value)]) {
                data[key] = base64::engine::general_purpose::STANDARD.encode(value).into();
            }
            let secret = json!({ "apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
                "metadata": { "namespace": "kube-system", "name": "bootstrap-token-abcdef" }, "data": data });
            survey(&[secret]).bootstrap_tokens
        };
        assert_eq!(tokens("expiration", "1970-01-01T00:01:00Z")[0].expires, Some(60));
        for (key, value) in
            [("expiration", "soon"), ("usage-bootstrap-authentication", "false"), ("token-id", "ghijkl")]
        {
            assert!(tokens(key, value).is_empty(), "{key}");
        }
    }
}
