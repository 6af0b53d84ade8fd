//! Mirror pods, by which static pods are seen in the API server. Upstream: `pkg/kubelet/pod/mirror_client.go`.

use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::core::{Node, Pod};
use skiff_kube::informer::Informer;
use skiff_kube::meta::OwnerReference;

const ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The UID of the static pod that a pod is the mirror of.
pub(crate) fn mirrored_uid(pod: &Pod) -> Option<&str> {
    pod.annotation(ANNOTATION)
}

/// The mirror that a static pod has.
pub(crate) fn of(informer: &Informer<Pod>, pod: &Pod) -> Option<Arc<Pod>> {
    informer.get(&pod.key()).filter(|mirror| mirrored_uid(mirror) == Some(pod.uid()))
}

/// The mirror to create for a static pod.
pub(crate) fn new(pod: &Pod, node: &Node) -> Pod {
    let mut mirror = pod.clone();
    mirror.metadata.uid = None;
    mirror.metadata.annotations.get_or_insert_default().insert(ANNOTATION.to_owned(), pod.uid().to_owned());
    mirror.metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.name().to_owned(),
        uid: node.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: None,
    }]);
    mirror
}
