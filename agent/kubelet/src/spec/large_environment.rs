//! The node's budget for containers with large environments. A small pod can expand to megabytes, which the runtime
//! keeps in memory, and after a reboot all pods start at once. Upstream has no counterpart.

use std::collections::HashMap;

use skiff_cri::pb;
use skiff_kube::{Object, memory};
use tokio::sync::OwnedMutexGuard;

use super::SpecError;
use super::container::{self, Setting};
use super::expand::{Expander, VARIABLE_BYTES};

/// By namespace, and then by the pod's UID and the container's name: the bytes of those that this kubelet has created.
#[derive(Default)]
pub(crate) struct LargeEnvironments(HashMap<String, HashMap<(String, String), usize>>);

/// To be held until the container is created, so that one large configuration exists at a time.
pub(crate) type Permit = Option<OwnedMutexGuard<LargeEnvironments>>;

impl LargeEnvironments {
    fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|_, containers| {
            containers.retain(|(uid, _), _| exists(uid));
            !containers.is_empty()
        });
    }

    fn reserve(
        &mut self,
        [namespace, uid, name]: [&str; 3],
        bytes: usize,
        limit: usize,
    ) -> Result<(), SpecError> {
        let (used, key) =
            (self.0.entry(namespace.to_owned()).or_default(), (uid.to_owned(), name.to_owned()));
        if used.values().sum::<usize>() - used.get(&key).unwrap_or(&0) + bytes > limit {
            return Err(SpecError::NamespaceTooLarge(limit));
        }
        used.insert(key, bytes);
        Ok(())
    }
}

/// [`container::config`] within the limits, for a pod with so many containers.
pub(crate) async fn config(
    setting: &Setting<'_>,
    containers: usize,
) -> Result<(pb::ContainerConfig, Permit), SpecError> {
    match container::config(setting, Expander::new()).await {
        Err(SpecError::TooLarge(_)) => {}
        small => return Ok((small?, None)),
    }
    let Setting { context, pod, member, .. } = *setting;
    let mut all = context.large_environments.clone().lock_owned().await;
    let config = container::config(setting, Expander::large(containers)).await?;
    let variables =
        config.envs.iter().map(|variable| variable.key.len() + variable.value.len() + VARIABLE_BYTES);
    let bytes = variables.chain(config.command.iter().chain(&config.args).map(String::len)).sum();
    all.retain(|uid| context.pods.get(uid).is_some());
    all.reserve([pod.namespace(), pod.uid(), member.name()], bytes, memory::budget(32, 16 << 20, 1 << 30))?;
    Ok((config, Some(all)))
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
