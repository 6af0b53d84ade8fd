//! Deletes the pods that do not, or no longer, tolerate the NoExecute taints of their node. It runs as a step of
//! the node's reconcile.
//!
//! Upstream: `pkg/controller/tainteviction`.

use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{Pod, Taint, Toleration};
use skiff_kube::scheduling::taints::tolerates;
use skiff_kube::{Error, Lister, Object, now_seconds};

use crate::util::pod::with_disruption_target;

/// What became of a pod.
pub(super) enum Eviction {
    Deleted,
    /// It is due in so many seconds.
    Pending(u64),
    /// It tolerates the taints forever.
    Never,
}

/// A NoExecute taint, and the Unix time since which its node has it.
pub(super) type TimedTaint<'a> = (&'a Taint, i64);

/// Deletes a pod if its toleration of these NoExecute taints has expired.
pub(super) async fn evict_if_due(
    context: &ReconcileContext,
    pods: &Lister<Pod>,
    pod: &Pod,
    taints: &[TimedTaint<'_>],
) -> Result<Eviction, Error> {
    let (tolerations, now) = (skiff_kube::pod::spec(pod).tolerations.as_deref(), now_seconds());
    let created = pod.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
    match eviction_time(tolerations.unwrap_or_default(), taints, created) {
        None => Ok(Eviction::Never),
        Some(time) if time > now => Ok(Eviction::Pending(time.abs_diff(now))),
        Some(_) => {
            context.normal(pod, "TaintManagerEviction", format!("Marking for deletion Pod {}", pod.key()));
            let message = "Taint manager: deleting due to NoExecute taint";
            let status = with_disruption_target(pod, "True", "DeletionByTaintManager", message);
            context.update_status(pods, pod, status).await?;
            context.delete(pods, &pod.key(), &delete_options(pod.uid())).await?;
            Ok(Eviction::Deleted)
        }
    }
}

/// The Unix time at which the first toleration of a pod expires; `None` for never. For each taint, the first
/// toleration that matches counts.
fn eviction_time(tolerations: &[Toleration], taints: &[TimedTaint<'_>], created: i64) -> Option<i64> {
    let expiries = taints.iter().filter_map(|(taint, since)| {
        match tolerations.iter().find(|toleration| tolerates(toleration, taint)) {
            None => Some(0),
            Some(toleration) => {
                Some(created.max(*since).saturating_add(toleration.toleration_seconds?.max(0)))
            }
        }
    });
    expiries.min()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use skiff_kube::scheduling::taints::{NO_EXECUTE, taint};

    use super::*;

    #[test]
    fn the_first_matching_toleration_counts_from_when_pod_and_taint_met() {
        let taint = taint("a", NO_EXECUTE);
        let time = |tolerations: Value, created| {
            eviction_time(&serde_json::from_value::<Vec<_>>(tolerations).unwrap(), &[(&taint, 1000)], created)
        };
        let (forever, limited) = (
            json!({ "operator": "Exists" }),
            json!({ "key": "a", "operator": "Exists", "tolerationSeconds": 300 }),
        );
        assert_eq!(time(json!([]), 5), Some(0));
        assert_eq!(time(json!([forever, limited]), 5), None);
        assert_eq!(time(json!([limited, forever]), 5), Some(1300));
        assert_eq!(time(json!([limited]), 2000), Some(2300));
    }
}
