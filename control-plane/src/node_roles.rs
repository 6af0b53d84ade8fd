//! The `node-role.kubernetes.io` labels of a server's Node. NodeRestriction keeps a kubelet from
//! setting them, so the server does, with its administrator's certificate and through the node's
//! balancer: an etcd-only server has no API of its own.
//!
//! K3s: `setNodeLabelsAndAnnotations` of `pkg/server`, and `pkg/etcd/metadata_controller.go`.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::{Map, Value, json};
use skiff_kube::core::Node;
use skiff_kube::{Api, Backoff, Client, HttpsClient, Object, Patch};
use skiff_net::tls::{KeyFiles, load_identity};
use tokio::sync::watch;

use crate::blocking;
use crate::pki::Pki;

pub(crate) const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
pub(crate) const ETCD: &str = "node-role.kubernetes.io/etcd";
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// A server's roles, and the credentials for labelling its Node.
pub struct NodeRoles {
    /// Whether the server runs the API server.
    pub control_plane: bool,
    /// Whether the server is an etcd member.
    pub etcd: bool,
    /// The URL of the node's load balancer.
    pub url: String,
    /// Returns the node's current TLS configuration, for its trusted CAs.
    pub tls: Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>,
    /// Provides the admin certificate.
    pub pki: Arc<Pki>,
}

impl NodeRoles {
    /// Keeps the labels on the Node, even if it is deleted and registered again. Labels of former roles are
    /// removed once, at startup.
    pub async fn reconcile(&self, mut nodes: watch::Receiver<Option<Arc<Node>>>) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut remove_others = true;
        loop {
            let node = nodes.borrow_and_update().clone();
            if let Some(node) = node {
                let roles = [(CONTROL_PLANE, self.control_plane), (ETCD, self.etcd)];
                let changes = changes(&node, roles, remove_others);
                if !changes.is_empty()
                    && let Err(problem) = self.patch(node.name(), changes).await
                {
                    tracing::warn!(problem, "failed to set the node-role labels; retrying");
                    tokio::time::sleep(backoff.delay()).await;
                    continue;
                }
                backoff.reset();
                remove_others = false;
            }
            if nodes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn patch(&self, name: &str, labels: Map<String, Value>) -> Result<(), String> {
        let file = |ending| self.pki.file("client-admin", ending);
        let files = KeyFiles { cert: file("crt"), key: file("key") };
        let (chain, key) = blocking(move || load_identity(&files)).await?;
        let mut tls = ClientConfig::clone(&(self.tls)());
        let key = CertifiedKey::from_der(chain, key, tls.crypto_provider()).map_err(|e| e.to_string())?;
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
        let tls = Arc::new(tls);
        let client: Arc<dyn Client> = Arc::new(HttpsClient::new(&self.url, Arc::new(move || tls.clone())));
        let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
        Api::<Node>::all(&client).patch(name, &patch).await.map(drop).map_err(|e| e.to_string())
    }
}

/// The labels of a merge patch.
fn changes(node: &Node, roles: [(&str, bool); 2], remove_others: bool) -> Map<String, Value> {
    let change = |(label, wanted): (&str, bool)| {
        let found = node.metadata.labels.as_ref().and_then(|labels| labels.get(label));
        match (wanted, found) {
            (true, None) => Some((label.to_owned(), json!("true"))),
            (false, Some(_)) if remove_others => Some((label.to_owned(), Value::Null)),
            _ => None,
        }
    };
    roles.into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_roles_are_added_and_former_ones_removed_at_the_start() {
        let mut node = Node::default();
        node.metadata.labels = Some([(ETCD.to_owned(), "true".to_owned())].into());
        let roles = [(CONTROL_PLANE, true), (ETCD, false)];
        assert_eq!(Value::from(changes(&node, roles, true)), json!({CONTROL_PLANE: "true", ETCD: null}));
        assert_eq!(Value::from(changes(&node, roles, false)), json!({CONTROL_PLANE: "true"}));
        assert!(changes(&node, [(CONTROL_PLANE, false), (ETCD, true)], true).is_empty());
    }
}
