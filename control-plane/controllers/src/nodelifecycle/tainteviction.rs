//! Deletes the pods that do not, or no longer, tolerate the NoExecute taints of their node. It runs as a step of
//! the node's reconcile.
//!
//! Upstream: `pkg/controller/tainteviction`.

use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{Pod, Taint, Toleration};
use skiff_kube::scheduling::taints::tolerates;
use skiff_kube::{Error, Lister, Object, now_seconds};

/// What became of a pod.
pub(super) enum Eviction {
    Deleted,
    /// It is due in so many seconds.
    Pending(u64),
    /// It tolerates the taints forever.
    Never,
}

/// Deletes a pod if its toleration of these NoExecute taints has expired.
pub(super) async fn evict_if_due(
    context: &ReconcileContext,
    pods: &Lister<Pod>,
    pod: &Pod,
    taints: &[&Taint],
) -> Result<Eviction, Error> {
    let (tolerations, now) = (skiff_kube::pod::spec(pod).tolerations.as_deref(), now_seconds());
    match eviction_time(tolerations.unwrap_or_default(), taints, now) {
        None => Ok(Eviction::Never),
        Some(time) if time > now => Ok(Eviction::Pending(time.abs_diff(now))),
        Some(_) => {
            context.normal(pod, "TaintManagerEviction", format!("Marking for deletion Pod {}", pod.key()));
            context.delete(pods, &pod.key(), &delete_options(pod.uid())).await?;
            Ok(Eviction::Deleted)
        }
    }
}

/// The Unix time at which the first toleration expires; `None` for never.
fn eviction_time(tolerations: &[Toleration], taints: &[&Taint], now: i64) -> Option<i64> {
    let expiries = taints.iter().filter_map(|taint| {
        let added = taint.time_added.as_ref().map_or(now, |time| time.0.as_second());
        let mut matching = tolerations.iter().filter(|toleration| tolerates(toleration, taint)).peekable();
        if matching.peek().is_none() {
            return Some(added);
        }
        let seconds = matching.filter_map(|toleration| toleration.toleration_seconds).min()?;
        Some(added.saturating_add(seconds.max(0)))
    });
    expiries.min()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use skiff_kube::scheduling::taints::{NO_EXECUTE, taint};

    use super::*;

    #[test]
    fn the_shortest_toleration_counts() {
        let added = 1_767_225_600;
        let taint = Taint { time_added: Some(skiff_kube::time(added)), ..taint("a", NO_EXECUTE) };
        let time = |tolerations: Value| {
            eviction_time(&serde_json::from_value::<Vec<_>>(tolerations).unwrap(), &[&taint], added + 5)
        };
        assert_eq!(time(json!([])), Some(added));
        assert_eq!(time(json!([{ "key": "a", "operator": "Exists" }])), None);
        let two =
            json!([{ "operator": "Exists" }, { "key": "a", "operator": "Exists", "tolerationSeconds": 300 }]);
        assert_eq!(time(two), Some(added + 300));
    }
}
