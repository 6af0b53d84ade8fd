//! Which objects are written back, and in which order.

use std::collections::HashSet;

use skiff_kube::ObjectKey;
use skiff_kube::api::batch::v1::Job;
use skiff_kube::core::{Namespace, PersistentVolumeClaim, Pod};
use skiff_kube::meta::OwnerReference;

use crate::{Saved, helm};

pub(crate) const TOKEN_SECRET: &str = "kubernetes.io/service-account-token";

/// What may happen to an object.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Policy {
    /// It is created, or changed back.
    Restore,
    /// It is created if it is missing.
    Create,
    /// It is left out for this reason.
    Skip(String),
}

fn controller(saved: &Saved) -> Option<&OwnerReference> {
    saved.metadata.owners().iter().find(|owner| owner.controller == Some(true))
}

fn has_finished(saved: &Saved) -> bool {
    let phase = saved.typed::<Pod>().and_then(|pod| pod.status?.phase);
    let conditions = saved.typed::<Job>().and_then(|job| job.status?.conditions);
    matches!(phase.as_deref(), Some("Succeeded" | "Failed"))
        || conditions.iter().flatten().any(|condition| {
            matches!(condition.type_.as_str(), "Complete" | "Failed") && condition.status == "True"
        })
}

/// For an object that was not asked for by name. `selecting` has the Services with a selector.
pub(crate) fn policy(saved: &Saved, selecting: &HashSet<ObjectKey>) -> Policy {
    let skip = |reason: &str| Policy::Skip(reason.to_owned());
    if helm::is_transient(saved) {
        return skip("belongs to one run of helm");
    }
    if saved.metadata.deletion_timestamp.is_some() {
        // The objects that were still in a namespace need it. So do the pods of a claim, and the release of a chart.
        let is_claim =
            saved.is::<PersistentVolumeClaim>() && controller(saved).is_none_or(|owner| owner.kind != "Pod");
        let was_in_use = saved.is::<Namespace>() || is_claim || helm::release_of_chart(saved).is_some();
        return if was_in_use { Policy::Create } else { skip("was being deleted") };
    }
    if let Some(owner) = controller(saved) {
        // Their controller would create them with other content, such as a new password.
        let has_data = matches!(saved.group_kind(), ("", "Secret" | "ConfigMap" | "PersistentVolumeClaim"));
        return match has_data && owner.kind != "Pod" {
            true => Policy::Create,
            false => Policy::Skip(format!("controlled by {} {}", owner.kind, owner.name)),
        };
    }
    let is_of_api_server = saved.key == ObjectKey::new("default", "kubernetes");
    let is_maintained = match saved.group_kind() {
        ("", "ConfigMap") => saved.key.name == "kube-root-ca.crt",
        ("", "Endpoints") => is_of_api_server || selecting.contains(&saved.key),
        ("", "Service") | ("discovery.k8s.io", "EndpointSlice") => is_of_api_server,
        ("k3s.cattle.io", "Addon" | "ETCDSnapshotFile") => true,
        _ => false,
    };
    match saved.group_kind() {
        _ if is_maintained => skip("maintained by the control plane"),
        ("" | "events.k8s.io", "Event") | ("coordination.k8s.io", "Lease") => skip("short-lived"),
        _ if has_finished(saved) => skip("had finished, and would run again"),
        ("", "Pod") | ("batch", "Job") => Policy::Create,
        // Newer revisions of a release stay, so an older one must not become the deployed one again.
        _ if helm::release_of(saved).is_some() => Policy::Create,
        ("", "Secret") if saved.value["type"] == TOKEN_SECRET => Policy::Create,
        _ => Policy::Restore,
    }
}

fn is_of_kubernetes(group: &str) -> bool {
    !group.contains('.') || group.ends_with(".k8s.io")
}

/// The resources with data that may have been garbage-collected with an object, and that its controller would
/// create again empty, or with a new password.
pub(crate) fn owned_data(owner: &Saved) -> &'static [&'static str] {
    match owner.group_kind() {
        ("apps", "StatefulSet") => &["persistentvolumeclaims"],
        (group, _) if is_of_kubernetes(group) => &[],
        _ => &["configmaps", "persistentvolumeclaims", "secrets"],
    }
}

/// Data comes before whatever would create it again, and what can refuse other objects comes last.
pub(crate) fn rank(saved: &Saved) -> u8 {
    match saved.group_kind() {
        ("", "Namespace") => 0,
        _ if saved.is_crd() => 1,
        ("", "PersistentVolume" | "ServiceAccount") => 2,
        ("", "Secret" | "ConfigMap" | "PersistentVolumeClaim") => 3,
        ("", "Pod" | "ReplicationController") | ("apps" | "batch", _) => 5,
        ("", "ResourceQuota") | ("admissionregistration.k8s.io", _) => 7,
        (group, _) if is_of_kubernetes(group) => 4,
        _ => 6,
    }
}
