//! The labels and annotations of a pod that its sandbox gets.
//!
//! The runtime holds them in memory and repeats them in every list of sandboxes, which most runtimes cannot send
//! beyond 16 MiB. Upstream passes all, so that a few dozen pods can make a node NotReady.

use std::collections::BTreeMap;

use skiff_kube::Object;
use skiff_kube::core::Pod;

use crate::context::Context;

type Map = BTreeMap<String, String>;

/// Of labels, and of annotations.
const MAX_ENTRIES: usize = 256;
const MAX_BYTES: usize = 32 << 10;

pub(super) fn labels(context: &Context, pod: &Pod) -> Map {
    bounded(context, pod, "labels", &pod.metadata.labels, MAX_BYTES)
}

/// The runtime of a RuntimeClass may take whole documents from annotations.
pub(super) fn annotations(context: &Context, pod: &Pod, handler: &str) -> Map {
    let max_bytes = if handler.is_empty() { MAX_BYTES } else { 256 << 10 };
    bounded(context, pod, "annotations", &pod.metadata.annotations, max_bytes)
}

fn bounded(context: &Context, pod: &Pod, kind: &str, all: &Option<Map>, max_bytes: usize) -> Map {
    let Some(all) = all else { return Map::new() };
    let kept = select(all, max_bytes);
    if let Some(first) = all.keys().find(|key| !kept.contains_key(*key)) {
        let (dropped, kib) = (all.len() - kept.len(), max_bytes >> 10);
        let message = format!(
            "The container runtime does not get {dropped} of the pod's {kind}, such as {first:?}: \
             the limit is {MAX_ENTRIES} entries and {kib} KiB"
        );
        context.recorder.warning(&pod.reference(), "SandboxMetadataTruncated", message);
    }
    kept
}

/// The bandwidth limits, so that a pod cannot crowd them out, and then the smallest.
fn select(all: &Map, mut room: usize) -> Map {
    let is_limit =
        |key: &str| matches!(key, "kubernetes.io/ingress-bandwidth" | "kubernetes.io/egress-bandwidth");
    let mut entries = Vec::from_iter(all);
    entries.sort_by_key(|(key, value)| (!is_limit(key), key.len() + value.len()));
    let fitting = entries.into_iter().filter_map(|(key, value)| {
        room = room.checked_sub(key.len() + value.len())?;
        Some((key.clone(), value.clone()))
    });
    fitting.take(MAX_ENTRIES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_entries_go_and_bandwidth_limits_stay() {
        let limit = "kubernetes.io/egress-bandwidth";
        let mut all = Map::from([
            ("a".into(), "x".repeat(MAX_BYTES)),
            (limit.into(), "1M".into()),
            ("z".into(), "1".into()),
        ]);
        assert_eq!(Vec::from_iter(select(&all, MAX_BYTES).into_keys()), [limit, "z"]);
        all.extend((0..1000).map(|n| (n.to_string(), String::new())));
        let kept = select(&all, MAX_BYTES);
        assert!(kept.len() == MAX_ENTRIES && kept.contains_key(limit));
    }
}
