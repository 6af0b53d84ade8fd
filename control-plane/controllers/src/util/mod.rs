//! What several controllers share. Upstream: the top of `pkg/controller`.

pub(crate) mod allowance;
pub(crate) mod bug;
pub(crate) mod controller_ref;
pub(crate) mod hash;
pub(crate) mod index;
pub(crate) mod int_or_percent;
pub(crate) mod pod;
pub(crate) mod pod_control;
pub(crate) mod requeue;
pub(crate) mod template;

use skiff_kube::Cached;

/// Whether an object's JSON contains a text, which is far cheaper to find out than decoding it.
pub(crate) fn mentions<K>(object: &Cached<K>, text: &str) -> bool {
    std::str::from_utf8(object.json()).is_ok_and(|json| json.contains(text))
}

/// A count in a status, which is left out where it is zero.
pub(crate) fn nonzero(count: i32) -> Option<i32> {
    (count != 0).then_some(count)
}

/// A number of objects as the API has it.
pub(crate) fn count(objects: usize) -> i32 {
    i32::try_from(objects).unwrap_or(i32::MAX)
}
