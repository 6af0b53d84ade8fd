//! The claims that a StatefulSet creates again, empty, when they are missing. Upstream: `stateful_set_utils.go`.

use skiff_kube::api::apps::v1::StatefulSet;
use skiff_kube::core::PersistentVolumeClaim;
use skiff_kube::{Api, Object, ObjectKey, Selector};

use crate::cluster::Cluster;
use crate::{Error, Saved, Step};

/// The ordinal of the pod that a claim is for.
fn ordinal(set: &StatefulSet, claim: &ObjectKey) -> Option<u32> {
    let spec = set.spec.as_ref().filter(|_| set.namespace() == claim.namespace)?;
    let mut templates = spec.volume_claim_templates.iter().flatten();
    templates.find_map(|template| {
        claim.name.strip_prefix(&format!("{}-{}-", template.name(), set.name()))?.parse().ok()
    })
}

pub(crate) fn is_claim_of(set: &StatefulSet, saved: &Saved) -> bool {
    saved.is::<PersistentVolumeClaim>() && ordinal(set, &saved.key).is_some()
}

/// Holds back a StatefulSet that would take the name of a claim which is still missing.
pub(crate) fn check_claims(step: &Step, earlier: &[Step]) -> Result<(), Error> {
    let Some(set) = step.saved.typed::<StatefulSet>() else { return Ok(()) };
    match earlier.iter().find(|other| other.error.is_some() && is_claim_of(&set, &other.saved)) {
        Some(claim) => Err(Error::ClaimFailed(claim.saved.key.name.clone())),
        None => Ok(()),
    }
}

/// The commands that put a saved claim in the place of a new one. `point` has the flags that select it: without them,
/// the new claim would be the last one deleted.
pub(crate) async fn replacement(cluster: &Cluster, claim: &ObjectKey, point: &str) -> Result<String, Error> {
    let ObjectKey { namespace, name } = claim;
    let replace = format!(
        "kubectl delete pvc/{name} -n {namespace} && skiff history restore pvc/{name} -n {namespace} {point} --yes"
    );
    let sets = Api::<StatefulSet>::namespaced(&cluster.0, namespace).list(&Selector::default()).await?.items;
    for set in &sets {
        let Some((spec, ordinal)) = set.spec.as_ref().zip(ordinal(set, claim)) else { continue };
        let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
        let (below, replicas) =
            (i64::from(ordinal) - i64::from(start), i64::from(spec.replicas.unwrap_or(1)));
        if !(0..replicas).contains(&below) {
            continue;
        }
        let target = format!("statefulset/{} -n {namespace}", set.name());
        let mut commands = format!(
            "kubectl scale {target} --replicas={below} && {replace} && kubectl scale {target} --replicas={replicas}"
        );
        let policy = spec.persistent_volume_claim_retention_policy.as_ref();
        // Scaling down would delete the claims of the other pods.
        if policy.is_some_and(|policy| policy.when_scaled.as_deref() == Some("Delete")) {
            let [retain, delete] = ["Retain", "Delete"].map(|value| {
                let patch = serde_json::json!({ "spec": { "persistentVolumeClaimRetentionPolicy": { "whenScaled": value } } });
                format!("kubectl patch {target} -p '{patch}'")
            });
            commands = format!("{retain} && {commands} && {delete}");
        }
        return Ok(format!("keep the StatefulSet {} from creating it again: `{commands}`", set.name()));
    }
    Ok(format!("stop the pods that use it, and run `{replace}`"))
}
