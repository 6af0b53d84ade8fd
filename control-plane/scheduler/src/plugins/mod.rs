//! The default plugins: each has a `filter`, a `score` or both. `algorithm` has their order and weights.
//!
//! Upstream: `pkg/scheduler/framework/plugins`.

pub(crate) mod imagelocality;
pub(crate) mod interpodaffinity;
pub(crate) mod nodeaffinity;
pub(crate) mod nodeports;
pub(crate) mod noderesources;
pub(crate) mod nodeunschedulable;
pub(crate) mod podtopologyspread;
pub(crate) mod tainttoleration;

use std::collections::{BTreeMap, HashMap};

use skiff_kube::meta::LabelSelector;

/// Numbers of pods by topology domain: the value of a topology key on their nodes.
type DomainCounts = HashMap<String, i64>;

/// Adds a pod's own values for `matchLabelKeys` to a selector.
fn merge_match_label_keys(
    selector: &mut Option<LabelSelector>,
    keys: Option<Vec<String>>,
    labels: &BTreeMap<String, String>,
) {
    for key in keys.into_iter().flatten() {
        if let Some(value) = labels.get(&key) {
            selector.get_or_insert_default().match_labels.get_or_insert_default().insert(key, value.clone());
        }
    }
}
