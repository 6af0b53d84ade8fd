//! Finds nodes, and sends them requests. Upstream: `createHelperPod` of rancher/local-path-provisioner.

use skiff_kube::core::{Node, PersistentVolume};
use skiff_kube::{Method, Object, ObjectKey};
use skiff_local_path::api::{Operation, ROUTE, Request, Response};

use crate::controller::Provisioner;
use crate::error::Failure;
use crate::objects::{self, VOLUME_NODE};

pub(crate) fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// For a response that does not fit its request.
pub(crate) fn unexpected(node: &Node, response: &Response) -> Failure {
    Failure::Unfinished { node: node.name().to_owned(), reason: format!("unexpected response {response:?}") }
}

impl Provisioner {
    /// Only the datastore can say that a Node is gone.
    pub(crate) async fn node(&self, name: &str) -> Result<Option<Node>, Failure> {
        let key = ObjectKey::new("", name);
        match self.nodes.get_decoded(&key)? {
            Some(node) => Ok(Some(node)),
            // Users can write annotations that name no possible Node.
            None if name.contains(['/', '%']) || matches!(name, "." | "..") => Ok(None),
            None => Ok(self.get_live(&self.nodes, &key).await?),
        }
    }

    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = Node> {
        self.nodes.all().into_iter().filter_map(|node| node.decode().ok())
    }

    /// The node that created a volume's directory; if that is gone, one that can access it.
    pub(crate) async fn node_of(&self, volume: &PersistentVolume) -> Result<Option<Node>, Failure> {
        if let Some(name) = volume.annotation(VOLUME_NODE).filter(|name| !name.is_empty())
            && let Some(node) = self.node(name).await?
        {
            return Ok(Some(node));
        }
        Ok(self.all_nodes().filter(|node| objects::is_accessible(volume, node)).max_by_key(is_ready))
    }

    pub(crate) async fn send(
        &self,
        node: &Node,
        volume: &str,
        operation: Operation,
    ) -> Result<Response, Failure> {
        let name = || node.name().to_owned();
        if !is_ready(node) {
            return Err(Failure::NodeNotReady(name()));
        }
        let is_keep = matches!(operation, Operation::Keep { .. } | Operation::ListKept { .. });
        let body = serde_json::to_vec(&Request { volume: volume.to_owned(), operation });
        let body = body.map_err(skiff_kube::Error::from)?;
        let request = skiff_kube::Request {
            method: Method::POST,
            body,
            ..skiff_kube::Request::get(format!("/{ROUTE}"))
        };
        let answer = self.kubelets.send(node.name(), request).await;
        match answer.and_then(|body| Ok(serde_json::from_slice(&body)?)) {
            Ok(Response::Refused(reason)) => Err(Failure::Refused { node: name(), reason }),
            Ok(Response::Failed(reason)) => Err(Failure::Unfinished { node: name(), reason }),
            Ok(response) => Ok(response),
            // Without a reason, the answer is the kubelet's own.
            Err(skiff_kube::Error::Status { code: 404 | 405, reason, .. }) if reason.is_empty() => {
                Err(Failure::NodeTooOld(name()))
            }
            Err(error) if is_keep && error.code() == Some(400) => Err(Failure::CannotKeep(name())),
            Err(error) => Err(Failure::Unfinished { node: name(), reason: error.to_string() }),
        }
    }
}
