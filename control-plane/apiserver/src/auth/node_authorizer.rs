//! The Node authorizer: a node gets what every kubelet needs, and of Secrets, ConfigMaps, claims, volumes and
//! service accounts only those that its own pods use. What it writes is checked by NodeRestriction.
//! Upstream: plugin/pkg/auth/authorizer/node. The graph is not stored here, but walked in the watch caches.

pub(crate) mod references;

use std::sync::{Arc, LazyLock};

use self::references::{PersistentVolume, of_pod, read};
use super::{AuthorizerAttributes, PolicyRule};
use crate::bootstrap_policy;
use crate::cache::{Cache, Caches, IndexBy};
use crate::error::{Error, Result};
use crate::object;
use crate::resource::{Registry, Resource};
use crate::selector::FieldSelector;
use crate::storage::Stored;

/// For the resources that have no rule of their own below.
static RULES: LazyLock<Vec<PolicyRule>> =
    LazyLock::new(|| bootstrap_policy::rbac::default_rules("system:node"));

/// Allowed, or why not; the reason may be empty.
type Verdict = Result<(), String>;

fn require(condition: bool, reason: &str) -> Verdict {
    if condition { Ok(()) } else { Err(reason.to_owned()) }
}

pub(super) struct Nodes {
    pods: Arc<Cache>,
    volumes: Arc<Cache>,
    attachments: Arc<Cache>,
    /// ResourceSlices are watched once a node asks for one.
    slices: Arc<Resource>,
    caches: Caches,
    /// The index of `spec.nodeName` among a pod's selectable fields.
    node_name_field: usize,
}

impl Nodes {
    pub(super) fn new(registry: &Registry, caches: &Caches) -> Result<Nodes> {
        let resource = |group, plural| registry.get(group, "v1", plural).ok_or_else(Error::unknown_resource);
        let pods = resource("", "pods")?;
        let field = pods.fields.iter().position(|field| field.name == "spec.nodeName");
        Ok(Nodes {
            pods: caches.of(pods)?,
            volumes: caches.of(resource("", "persistentvolumes")?)?,
            attachments: caches.of(resource("storage.k8s.io", "volumeattachments")?)?,
            slices: resource("resource.k8s.io", "resourceslices")?.clone(),
            caches: caches.clone(),
            // Name and namespace come first.
            node_name_field: field.ok_or_else(Error::unknown_resource)? + 2,
        })
    }

    /// Waits until the caches that decide a request are filled.
    pub(super) async fn refresh(&self, authz: &AuthorizerAttributes<'_>) -> Result<()> {
        for cache in [&self.pods, &self.volumes, &self.attachments] {
            cache.wait_for_revision(1).await?;
        }
        if authz.resource == self.slices.plural {
            self.caches.of(&self.slices)?.wait_for_revision(1).await?;
        }
        Ok(())
    }

    pub(super) fn authorize(&self, node: &str, authz: &AuthorizerAttributes<'_>) -> Verdict {
        let AuthorizerAttributes { verb, group, resource, subresource, namespace, name, .. } = *authz;
        let reads = matches!(verb, "get" | "list" | "watch");
        let updates = matches!(verb, "update" | "patch");
        let is_single = updates || matches!(verb, "get" | "create" | "delete");
        let selects_own = || {
            let values = FieldSelector::required_values(authz.selector, "spec.nodeName");
            values.is_some_and(|values| values.iter().any(|value| value == node))
        };
        let related = || {
            require(!name.is_empty(), "No Object name found")?;
            match self.is_related(node, resource, namespace, name) {
                true => Ok(()),
                false => Err(format!("no relationship found between node '{node}' and this object")),
            }
        };
        let read_namespaced = || {
            require(reads, "can only read resources of this type")?;
            require(subresource.is_empty(), "cannot read subresource")?;
            require(!namespace.is_empty(), "can only read namespaced object of this type")?;
            related()
        };
        match (group, resource, subresource) {
            ("", "secrets" | "configmaps", _) => read_namespaced(),
            ("", "persistentvolumeclaims", "status") => {
                require(updates, "can only get/update/patch this type")?;
                related()
            }
            ("", "persistentvolumeclaims" | "persistentvolumes", _)
            | ("resource.k8s.io", "resourceclaims", _)
            | ("storage.k8s.io", "volumeattachments", _) => {
                require(verb == "get", "can only get individual resources of this type")?;
                require(subresource.is_empty(), "cannot get subresource")?;
                related()
            }
            ("", "serviceaccounts", "") if verb == "get" => read_namespaced(),
            ("", "serviceaccounts", _) => {
                let creates = verb == "create" && !name.is_empty();
                require(creates, "can only create tokens for individual service accounts")?;
                require(subresource == "token", "can only create token subresource of serviceaccount")?;
                related()
            }
            // A create has no name yet; NodeRestriction checks it.
            ("coordination.k8s.io", "leases", _) => {
                require(is_single, "can only get, create, update, patch, or delete a node lease")?;
                let reason = "can only access leases in the \"kube-node-lease\" system namespace";
                require(namespace == "kube-node-lease", reason)?;
                let reason = "can only access node lease with the same name as the requesting node";
                require(verb == "create" || name == node, reason)
            }
            ("storage.k8s.io", "csinodes", _) => {
                require(is_single, "can only get, create, update, patch, or delete a CSINode")?;
                require(subresource.is_empty(), "cannot authorize CSINode subresources")?;
                let reason = "can only access CSINode with the same name as the requesting node";
                require(verb == "create" || name == node, reason)
            }
            ("resource.k8s.io", "resourceslices", "") => match verb {
                "create" => Ok(()),
                "list" | "watch" | "deletecollection" => require(
                    selects_own(),
                    "can only list/watch/deletecollection resourceslices with nodeName field selector",
                ),
                _ => require(is_single, "").and_then(|()| related()),
            },
            ("", "nodes", "") if reads => match name {
                _ if name == node => Ok(()),
                "" => Err(format!("node '{node}' cannot read all nodes, only its own Node object")),
                _ => Err(format!("node '{node}' cannot read '{name}', only its own Node object")),
            },
            ("", "nodes", "") => require(updates || verb == "create", ""),
            ("", "pods", "") => match verb {
                "create" | "delete" => Ok(()),
                "list" | "watch" if selects_own() => Ok(()),
                "list" | "watch" if name.is_empty() => {
                    Err("can only list/watch pods with spec.nodeName field selector".to_owned())
                }
                _ => require(reads, "").and_then(|()| related()),
            },
            ("", "nodes" | "pods", "status") => require(updates, ""),
            ("", "pods", "eviction") => require(verb == "create", ""),
            ("", "nodes" | "pods", _) | ("resource.k8s.io", "resourceslices", _) => Err(String::new()),
            _ => require(RULES.iter().any(|rule| rule.allows(authz)), ""),
        }
    }

    /// Whether the graph has a path from an object to the node.
    fn is_related(&self, node: &str, resource: &str, namespace: &str, name: &str) -> bool {
        let any_pod = || self.any_pod(node, resource, namespace, name);
        let names_node = |cache: &Cache| {
            let found = cache.known(name).and_then(|found| found.value().ok());
            found.is_some_and(|found| object::text(&found, "spec.nodeName") == node)
        };
        match resource {
            "pods" => {
                self.pods.known(&format!("{namespace}/{name}")).is_some_and(|pod| self.is_on(&pod, node))
            }
            "secrets" => any_pod() || self.any_volume_needs(node, namespace, name),
            "configmaps" | "serviceaccounts" | "persistentvolumeclaims" | "resourceclaims" => any_pod(),
            "persistentvolumes" | "volumeattachments" | "resourceslices" if !namespace.is_empty() => false,
            "persistentvolumes" => {
                let volume = self.volumes.known(name).and_then(|volume| read(&volume));
                volume.is_some_and(|volume| self.is_claimed(node, &volume))
            }
            "volumeattachments" => names_node(&self.attachments),
            "resourceslices" => self.caches.filled(&self.slices).is_some_and(|slices| names_node(&slices)),
            _ => false,
        }
    }

    /// Whether the node needs a Secret to mount a PersistentVolume of its pods.
    fn any_volume_needs(&self, node: &str, namespace: &str, secret: &str) -> bool {
        self.pods.on_node(node).iter().any(|pod| {
            pod.references(of_pod)
                .iter()
                .filter(|(resource, _)| *resource == "persistentvolumeclaims")
                .flat_map(|(_, claim)| {
                    self.volumes.by_index(IndexBy::Claim, &format!("{}/{claim}", pod.namespace()))
                })
                .filter_map(|volume| read::<PersistentVolume>(&volume))
                .any(|volume| volume.needs_secret(namespace, secret) && self.is_claimed(node, &volume))
        })
    }

    /// Whether a pod of the node uses the claim that a volume is bound to.
    fn is_claimed(&self, node: &str, volume: &PersistentVolume) -> bool {
        volume
            .claim()
            .is_some_and(|claim| self.any_pod(node, "persistentvolumeclaims", &claim.namespace, &claim.name))
    }

    fn is_on(&self, pod: &Stored, node: &str) -> bool {
        pod.fields().get(self.node_name_field).is_some_and(|name| **name == *node)
    }

    /// Whether a pod of the node refers to an object of its namespace.
    fn any_pod(&self, node: &str, resource: &str, namespace: &str, name: &str) -> bool {
        let refers =
            |pod: &Arc<Stored>| pod.namespace() == namespace && pod.refers_to(resource, name, of_pod);
        !namespace.is_empty() && self.pods.on_node(node).iter().any(refers)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::storage::Storage;
    use crate::webhook::WebhookClient;

    #[tokio::test]
    async fn a_volumes_secret_is_granted_while_a_pod_of_the_node_claims_it() {
        let (registry, storage) = (Registry::builtin(), Storage::new(crate::testing::store()));
        let webhooks =
            Arc::new(WebhookClient::new(&registry, Default::default(), Default::default()).unwrap());
        let caches = Caches::new(storage.clone(), webhooks, tokio::sync::watch::channel(false).1);
        let nodes = Nodes::new(&registry, &caches).unwrap();
        let put = async |prefix: &str, key: &str, at: i64, object: Value| {
            storage.put(prefix, key, at, object.to_string().into(), 0).await.unwrap();
            storage.revision().await.unwrap()
        };
        let spec =
            json!({"nodeName": "n", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]});
        let pod = json!({"metadata": {"namespace": "a", "name": "p"}, "spec": spec});
        nodes.pods.wait_for_revision(put("pods", "a/p", 0, pod).await).await.unwrap();
        let mut at = 0;
        for (namespace, claim, is_granted) in [("a", "other", false), ("a", "c", true), ("b", "c", false)] {
            let csi = json!({"nodeStageSecretRef": {"namespace": "csi", "name": "s"}});
            let spec = json!({"claimRef": {"namespace": namespace, "name": claim}, "csi": csi});
            at = put("persistentvolumes", "v", at, json!({"metadata": {"name": "v"}, "spec": spec})).await;
            nodes.volumes.wait_for_revision(at).await.unwrap();
            assert_eq!(nodes.is_related("n", "secrets", "csi", "s"), is_granted);
            assert!(
                !nodes.is_related("m", "secrets", "csi", "s") && !nodes.is_related("n", "secrets", "a", "s")
            );
        }
    }
}
