//! The node's budget for containers with large environments. A small pod can expand to megabytes, which the runtime
//! keeps in memory, and after a reboot all pods start at once. Upstream has no counterpart.

use skiff_cri::pb;
use skiff_kube::{Object, memory};
use tokio::sync::OwnedMutexGuard;

use super::SpecError;
use super::container::{self, Setting};
use super::expand::{Expander, VARIABLE_BYTES};
use crate::state::{LargeEnvironments, OverLimit};

/// To be held until the container is created, so that one large configuration exists at a time.
pub(crate) type Permit = Option<OwnedMutexGuard<LargeEnvironments>>;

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
    all.reserve([pod.namespace(), pod.uid(), member.name()], bytes, memory::budget(32, 16 << 20, 1 << 30))
        .map_err(|OverLimit(limit)| SpecError::NamespaceTooLarge(limit))?;
    Ok((config, Some(all)))
}
