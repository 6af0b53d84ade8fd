//! Asks the runtime for the figures of pods. A sandbox that it cannot report costs that pod's figures alone.
//!
//! Upstream: `pkg/kubelet/stats/cri_stats_provider.go`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use skiff_cri::{Cri, labels, pb};
use skiff_kube::core::Pod;

use crate::Error;
use crate::rates::Rates;

/// The deadline of each call. A shim that hangs holds up every call that covers its sandbox.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How many sandboxes are asked at once.
pub(crate) const PARALLEL_CALLS: usize = 4;

/// What the runtime reports of one pod.
pub(crate) struct Reported {
    pub(crate) pod: Arc<Pod>,
    pub(crate) sandbox: pb::PodSandbox,
    /// For network and processes.
    pub(crate) sandbox_stats: Option<pb::LinuxPodSandboxStats>,
    /// The running containers.
    pub(crate) containers: Vec<(pb::Container, pb::ContainerStats)>,
}

pub(crate) async fn call<T>(call: impl Future<Output = skiff_cri::Result<T>>) -> Result<T, Error> {
    Ok(tokio::time::timeout(TIMEOUT, call).await.map_err(|_| Error::RuntimeTimeout)??)
}

/// The figures of those pods that have a ready sandbox.
pub(crate) async fn report(
    cri: &Cri,
    rates: &Rates,
    pods: &[Arc<Pod>],
    only_cpu_and_memory: bool,
) -> Result<Vec<Reported>, Error> {
    if pods.is_empty() {
        return Ok(Vec::new());
    }
    let (mut sandboxes, mut containers) =
        tokio::try_join!(call(cri.sandboxes(None)), call(cri.containers(None)))?;
    sandboxes.retain(|sandbox| sandbox.state() == pb::PodSandboxState::SandboxReady);
    containers.retain(|container| container.state() == pb::ContainerState::ContainerRunning);
    let ids: HashSet<&str> =
        sandboxes.iter().map(|s| &*s.id).chain(containers.iter().map(|c| &*c.id)).collect();
    rates.retain(|id| ids.contains(id));

    // The newest sandbox of a pod wins.
    sandboxes.sort_by_key(|sandbox| sandbox.created_at);
    let mut by_uid: HashMap<String, pb::PodSandbox> =
        sandboxes.into_iter().filter_map(|s| Some((s.labels.get(labels::POD_UID)?.clone(), s))).collect();
    let wanted: Vec<(Arc<Pod>, pb::PodSandbox)> = pods
        .iter()
        .filter_map(|pod| Some((pod.clone(), by_uid.remove(pod.metadata.uid.as_deref()?)?)))
        .collect();

    // One call for all is cheaper, unless most of the node's pods are not asked for.
    let all =
        if wanted.len() > by_uid.len() { logged(call(cri.container_stats()).await, "all") } else { None };
    let (all, containers) = (&all, &containers);
    let one = |(pod, sandbox): (Arc<Pod>, pb::PodSandbox)| async move {
        let own = match all {
            Some(_) => None,
            None => logged(call(cri.container_stats_of(&sandbox.id)).await, &sandbox.id),
        };
        let stats = all.as_ref().or(own.as_ref());
        let sandbox_stats = match stats {
            Some(_) if !only_cpu_and_memory => {
                logged(call(cri.sandbox_stats_of(&sandbox.id)).await, &sandbox.id)
            }
            _ => None,
        };
        let containers = containers
            .iter()
            .filter(|container| container.pod_sandbox_id == sandbox.id)
            .map(|container| (container.clone(), stats_of(container, stats.map_or(&[], |stats| stats))))
            .collect();
        Reported { pod, sandbox, sandbox_stats: sandbox_stats.and_then(|stats| stats.linux), containers }
    };
    let calls: Vec<_> = wanted.into_iter().map(one).collect();
    Ok(stream::iter(calls).buffered(PARALLEL_CALLS).collect().await)
}

fn stats_of(container: &pb::Container, stats: &[pb::ContainerStats]) -> pb::ContainerStats {
    let found = stats.iter().find(|stats| stats.attributes.as_ref().is_some_and(|a| a.id == container.id));
    found.cloned().unwrap_or_default()
}

fn logged<T>(result: Result<T, Error>, sandbox: &str) -> Option<T> {
    result.inspect_err(|error| tracing::debug!(sandbox, %error, "failed to get sandbox stats")).ok()
}
