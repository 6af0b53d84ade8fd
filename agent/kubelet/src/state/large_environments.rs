//! What each namespace uses of the node's budget for large environments.

use std::collections::HashMap;

/// The namespace would exceed this limit, in bytes.
#[derive(Debug)]
pub(crate) struct OverLimit(pub(crate) usize);

/// By namespace, and then by the pod's UID and the container's name: the bytes of those that this kubelet has created.
#[derive(Default)]
pub(crate) struct LargeEnvironments(HashMap<String, HashMap<(String, String), usize>>);

impl LargeEnvironments {
    pub(crate) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|_, containers| {
            containers.retain(|(uid, _), _| exists(uid));
            !containers.is_empty()
        });
    }

    pub(crate) fn reserve(
        &mut self,
        [namespace, uid, name]: [&str; 3],
        bytes: usize,
        limit: usize,
    ) -> Result<(), OverLimit> {
        let (used, key) =
            (self.0.entry(namespace.to_owned()).or_default(), (uid.to_owned(), name.to_owned()));
        if used.values().sum::<usize>() - used.get(&key).unwrap_or(&0) + bytes > limit {
            return Err(OverLimit(limit));
        }
        used.insert(key, bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_namespace_blocks_neither_restarts_nor_other_namespaces() {
        let mut all = LargeEnvironments::default();
        let keys = [["a", "1", "c"], ["a", "2", "c"], ["a", "1", "c"], ["b", "3", "c"]];
        assert_eq!(keys.map(|key| all.reserve(key, 6, 10).is_ok()), [true, false, true, true]);
        all.retain(|uid| uid != "1");
        all.reserve(keys[1], 6, 10).unwrap();
    }
}
