//! Watches what the node has left, reports pressure, and evicts pods to end it.
//!
//! Upstream: `pkg/kubelet/eviction`.

mod observe;
mod rank;
mod reclaim;
mod reserve;
mod storage_limits;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_health::{Area, Check};
use skiff_kube::core::Pod;
use skiff_kube::pod::containers;
use skiff_kube::{Object, quantity};
use skiff_stats::PodStats;
use tokio::time::{Instant, sleep, timeout};

use observe::{Breach, Observer};
pub(crate) use reclaim::DiskReclaimer;

use crate::context::Context;
use crate::images::{self, Collector};
use crate::job::holds_within;
use crate::state::{Kill, KillCause, PodHandle, Stage, is_critical};
use crate::{Signal, Threshold};

const INTERVAL: Duration = Duration::from_secs(10);
/// How long an evicted pod may take to give its resources back, beyond its grace period.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
/// After this long beyond its grace period it has had its SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(3);
/// The grace period for a hard threshold or a storage limit.
const IMMEDIATE: Option<i64> = Some(1);

pub(crate) async fn run(context: Arc<Context>, reclaimer: Option<DiskReclaimer>) {
    let (mut observer, mut collector, mut failing) = (Observer::default(), Collector::default(), false);
    let mut reserved = false;
    let check = Check::new(Area::Node);
    loop {
        let evicted = match Box::pin(synchronize(&context, &mut observer, &mut collector, reclaimer.as_ref()))
            .await
        {
            Ok(evicted) => {
                failing = false;
                check.pass();
                evicted
            }
            Err(error) => {
                check.fail(format!("the eviction manager cannot read the node's stats: {error}"));
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, "cannot read what the node has left; no pod is evicted meanwhile");
                }
                false
            }
        };
        let disk_pressure = context.pressure.borrow().disk;
        reserved = !evicted && !disk_pressure && (reserved || reserve::hold(&context).await);
        if !evicted {
            sleep(INTERVAL).await;
        }
    }
}

/// Says whether it has evicted a pod; the next may be due at once then.
async fn synchronize(
    context: &Context,
    observer: &mut Observer,
    collector: &mut Collector,
    reclaimer: Option<&DiskReclaimer>,
) -> Result<bool, skiff_stats::Error> {
    let mut observe = async || {
        let resources = context.stats.node().await?;
        let (pressure, breach) =
            observer.observe(&context.config, &context.machine.pods_limits, &resources, Instant::now());
        if context.pressure.send_replace(pressure) != pressure {
            context.node_changed.notify_one();
        }
        Ok::<_, skiff_stats::Error>((resources, breach))
    };
    let (resources, mut breach) = observe().await?;
    collector.collect_if_due(context, resources.image_fs.bytes).await;
    // Among only some of the pods, as at the kubelet's start, the wrong one could rank first.
    let knows_all_pods = context.pods.is_complete.load(Ordering::Acquire);
    let is_of_disk =
        |breach: Breach| !matches!(breach.signal, Signal::MemoryAvailable | Signal::PidAvailable);
    // A pod above its own limit may be all that a disk suffers from. Memory cannot wait for the walk of its files.
    let limits_first = breach.is_none_or(is_of_disk);
    if limits_first && storage_limits::enforce(context).await {
        return Ok(true);
    }
    if let Some(Breach { signal, .. }) = breach {
        let message = format!("Attempting to reclaim {}", resource(signal));
        context.recorder.warning(&context.node_reference(), "EvictionThresholdMet", message);
        if let Some(reclaim) = reclaimer
            && breach.is_some_and(is_of_disk)
        {
            _ = timeout(RELEASE_TIMEOUT, reclaim()).await;
            breach = observe().await?.1;
        }
        if breach.is_some_and(is_of_disk) {
            remove_dead_containers(context).await;
            images::remove_unused(context, u64::MAX).await;
            breach = observe().await?.1;
        }
    }
    if let Some(breach) = breach.filter(|_| knows_all_pods)
        && relieve(context, breach, resources.dedicated_image_fs).await
    {
        return Ok(true);
    }
    Ok(!limits_first && storage_limits::enforce(context).await)
}

/// Has the pods that have ended give up their containers, which also hold images, and their logs.
async fn remove_dead_containers(context: &Context) {
    let mut ended = context.pods.all();
    ended.retain(|handle| handle.state().stage == Stage::Released);
    for handle in &ended {
        handle.state().reclaim = true;
        handle.wake();
    }
    holds_within(KILL_TIMEOUT, || ended.iter().all(|handle| !handle.state().reclaim)).await;
}

/// The resource as messages name it.
fn resource(signal: Signal) -> &'static str {
    match signal {
        Signal::MemoryAvailable => "memory",
        Signal::NodeFsAvailable | Signal::ImageFsAvailable => "ephemeral-storage",
        Signal::NodeFsInodesFree | Signal::ImageFsInodesFree => "inodes",
        Signal::PidAvailable => "pids",
    }
}

/// The pods that can be evicted with a grace period. One that is being killed already counts if it would end sooner.
fn candidates(context: &Context, grace: Option<i64>) -> Vec<Arc<PodHandle>> {
    let mut handles = context.pods.active();
    let ends_sooner = |kill: &Kill| kill.is_hastened_by(grace);
    handles
        .retain(|handle| !is_critical(&handle.pod()) && handle.state().kill.as_ref().is_none_or(ends_sooner));
    handles
}

/// Evicts the pod that ranks first; says whether there was one.
async fn relieve(context: &Context, breach: Breach, dedicated_image_fs: bool) -> bool {
    let most = context.config.eviction_max_pod_grace_period;
    let grace = if breach.soft { (most >= 0).then_some(most) } else { IMMEDIATE };
    let handles = candidates(context, grace);
    let pods: Vec<_> = handles.iter().map(|handle| handle.pod()).collect();
    if pods.is_empty() {
        return false;
    }
    // Where the runtime cannot tell what pods use, as on a full disk, their priority alone decides.
    let summary = context.stats.summary(&pods, breach.signal == Signal::MemoryAvailable).await;
    let stats = summary.map(|summary| summary.pods).unwrap_or_default();
    let Some(first) = rank::first(&pods, &stats, breach.signal, dedicated_image_fs) else { return false };
    let message = format!(
        "The node was low on resource: {}. Threshold quantity: {}, available: {}. {}",
        resource(breach.signal),
        Threshold::Amount(breach.threshold),
        Threshold::Amount(breach.available),
        offenders(&pods[first], &stats, breach.signal),
    );
    evict(context, &handles[first], KillCause::NodePressure, breach.signal.name(), message, grace).await;
    true
}

/// A sentence for each container of a pod that uses more than it requests.
fn offenders(pod: &Pod, stats: &[PodStats], signal: Signal) -> String {
    let (own, resource) = (stats.iter().find(|stats| stats.pod_ref.uid == pod.uid()), resource(signal));
    let sentences = containers(pod).filter_map(|container| {
        let stats = own?.containers.iter().find(|stats| stats.name == container.name)?;
        let used = match signal {
            Signal::MemoryAvailable => stats.memory.as_ref()?.working_set_bytes?,
            Signal::NodeFsAvailable | Signal::ImageFsAvailable => {
                stats.rootfs.as_ref()?.used_bytes?.saturating_add(stats.logs.as_ref()?.used_bytes?)
            }
            _ => return None,
        };
        let request = container.resources.as_ref().and_then(|own| own.requests.as_ref()?.get(resource));
        (used.cast_signed() > request.map_or(0, quantity::value)).then(|| {
            format!(
                "Container {} was using {}, request is {}, has larger consumption of {resource}. ",
                container.name,
                Threshold::Amount(used),
                request.map_or("0", |request| &request.0),
            )
        })
    });
    sentences.collect()
}

/// Has a pod fail, and waits until what it used is free.
async fn evict(
    context: &Context,
    handle: &PodHandle,
    cause: KillCause,
    signal: &str,
    message: String,
    grace: Option<i64>,
) {
    tracing::warn!(pod = %handle.key, message, "evicting a pod");
    context.recorder.warning(&handle.pod().reference(), "Evicted", &message);
    context.metrics.evictions.with_label_values(&[signal]).inc();
    handle.kill(Kill { cause, reason: "Evicted".to_owned(), message, grace });
    let grace = Duration::from_secs(grace.unwrap_or(30).clamp(0, 3600).unsigned_abs());
    let is_released = || handle.state().stage == Stage::Released;
    // Only once the pod is killed, or it would fill the reserve too.
    if !holds_within(grace + KILL_TIMEOUT, is_released).await {
        reserve::release(context).await;
        holds_within(RELEASE_TIMEOUT, is_released).await;
    }
}
