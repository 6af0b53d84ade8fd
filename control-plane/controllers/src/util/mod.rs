//! What several controllers share. Upstream: the top of `pkg/controller`.

pub(crate) mod controller_ref;
pub(crate) mod hash;
pub(crate) mod int_or_percent;
pub(crate) mod pod;
pub(crate) mod pod_control;
pub(crate) mod template;

/// A count in a status, which is left out where it is zero.
pub(crate) fn nonzero(count: i32) -> Option<i32> {
    (count != 0).then_some(count)
}

/// A number of objects as the API has it.
pub(crate) fn count(objects: usize) -> i32 {
    i32::try_from(objects).unwrap_or(i32::MAX)
}
