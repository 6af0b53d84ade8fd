//! The default plugins: each has a `filter`, a `score` or both. `algorithm` has their order, `config` their weights.
//!
//! Upstream: `pkg/scheduler/framework/plugins`.

pub(crate) mod dynamicresources;
pub(crate) mod imagelocality;
pub(crate) mod interpodaffinity;
pub(crate) mod nodeaffinity;
pub(crate) mod nodeports;
pub(crate) mod noderesources;
pub(crate) mod nodeunschedulable;
pub(crate) mod nodevolumelimits;
pub(crate) mod podtopologyspread;
pub(crate) mod tainttoleration;
pub(crate) mod volumebinding;
pub(crate) mod volumerestrictions;
pub(crate) mod volumezone;

use std::collections::{BTreeMap, HashMap, HashSet};

use skiff_kube::meta::LabelSelector;

/// Numbers of pods by topology domain: the value of a topology key on their nodes.
type DomainCounts = HashMap<String, i64>;

/// Adds a pod's own values for `matchLabelKeys` to a selector. The API server does so when it creates a pod; this is
/// for pods that are older, and for labels that came later.
fn merge_match_label_keys(
    selector: &mut Option<LabelSelector>,
    keys: Option<Vec<String>>,
    labels: &BTreeMap<String, String>,
) {
    let (Some(selector), Some(keys)) = (selector, keys) else { return };
    let merged: HashSet<&String> =
        selector.match_expressions.iter().flatten().map(|requirement| &requirement.key).collect();
    for key in keys.into_iter().filter(|key| !merged.contains(key)) {
        if let Some(value) = labels.get(&key) {
            selector.match_labels.get_or_insert_default().insert(key, value.clone());
        }
    }
}
