//! Keeps the annotations and the network conditions of the node's own Node.
//! Flannel: `AcquireLease` and `CompleteLease` of `pkg/subnet/kube`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use serde_json::json;
use skiff_kube::core::{Node, NodeCondition};
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Error, Object, ObjectKey, Patch, conditions};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use super::lease;
use crate::problem::{Problem, Reason};

const CONDITION: &str = "NetworkUnavailable";
/// There while a part of the traffic is lost. Unlike the other, it does not taint the Node.
const DEGRADED: &str = "NetworkDegraded";
/// Begins each message of the condition, and so tells ours from that of another CNI.
const MARK: &str = "Skiff's overlay";
/// The least time between two writes.
const PAUSE: Duration = Duration::from_secs(1);

/// What the Node should say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Status {
    /// Those that are not named stay as they are.
    pub(super) annotations: BTreeMap<String, Option<String>>,
    pub(super) unavailable: Option<Problem>,
    pub(super) degraded: Option<Problem>,
    /// Whether NetworkUnavailable is another CNI's.
    pub(super) is_external: bool,
}

fn condition<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    conditions::find(&node.status.as_ref()?.conditions, type_)
}

async fn annotate(
    api: &Api<Node>,
    node: &Node,
    wanted: &BTreeMap<String, Option<String>>,
) -> Result<bool, Error> {
    if wanted.iter().all(|(key, value)| node.annotation(key) == value.as_deref()) {
        return Ok(false);
    }
    api.patch(node.name(), &Patch::Merge(json!({"metadata": {"annotations": wanted}}))).await.map(|_| true)
}

/// Whether it had to write.
async fn update(api: &Api<Node>, node: &Node, status: &Status) -> Result<bool, Error> {
    let mut written = annotate(api, node, &status.annotations).await?;
    written |= match &status.degraded {
        Some(problem) => set(api, node, DEGRADED, ["True", problem.reason.name(), &problem.message]).await?,
        None => unset(api, node, DEGRADED).await?,
    };
    let (value, reason, message) = match &status.unavailable {
        _ if status.is_external => return Ok(written),
        None => ("False", "FlannelIsUp", format!("{MARK} is running on this node")),
        Some(Problem { reason, message }) => {
            let state = if *reason == Reason::ServiceProxyFailed { "running" } else { "down" };
            ("True", reason.name(), format!("{MARK} is {state}. {message}"))
        }
    };
    Ok(set(api, node, CONDITION, [value, reason, &message]).await? || written)
}

async fn set(
    api: &Api<Node>,
    node: &Node,
    type_: &str,
    [value, reason, message]: [&str; 3],
) -> Result<bool, Error> {
    let old = condition(node, type_);
    let mut list = Some(old.cloned().into_iter().collect::<Vec<_>>());
    let new = conditions::set(&mut list, type_, value, reason, message);
    if old == Some(&*new) {
        return Ok(false);
    }
    new.last_heartbeat_time = Some(skiff_kube::now());
    api.patch_status(node.name(), &Patch::Strategic(json!({"status": {"conditions": [new]}})))
        .await
        .map(|_| true)
}

async fn unset(api: &Api<Node>, node: &Node, type_: &str) -> Result<bool, Error> {
    if condition(node, type_).is_none() {
        return Ok(false);
    }
    let patch = json!({"status": {"conditions": [{"type": type_, "$patch": "delete"}]}});
    api.patch_status(node.name(), &Patch::Strategic(patch)).await.map(|_| true)
}

/// Writes `status` whenever it or the Node changes. It runs beside the repair of the kernel, which a slow
/// API server must not hold up.
pub(super) async fn publish(
    api: Api<Node>,
    nodes: &SharedInformer<Node>,
    name: &str,
    mut status: watch::Receiver<Option<Status>>,
) -> Infallible {
    let (key, mut subscription, mut failing) = (ObjectKey::new("", name), nodes.subscribe(), false);
    loop {
        let wanted = status.borrow_and_update().clone();
        if let Some((node, wanted)) = nodes.get(&key).zip(wanted) {
            let written = update(&api, &node, &wanted).await;
            if let (Err(error), false) = (&written, failing) {
                warn!(%error, "cannot write the overlay's state to the Node; retrying");
            }
            failing = written.is_err();
            if written.unwrap_or(true) {
                sleep(if failing { PAUSE * 3 } else { PAUSE }).await;
            }
        }
        if !failing {
            tokio::select! {
                _ = subscription.changes() => {}
                Ok(()) = status.changed() => {}
            }
        } else if nodes.get(&key).is_none() {
            failing = false;
        }
    }
}

/// Removes the annotations and the conditions, if an earlier run has written them.
pub(super) async fn withdraw(api: &Api<Node>, node: &Node) -> Result<(), Error> {
    unset(api, node, DEGRADED).await?;
    if !condition(node, CONDITION)
        .and_then(|found| found.message.as_ref())
        .is_some_and(|text| text.starts_with(MARK))
    {
        return Ok(());
    }
    annotate(api, node, &lease::annotations(None, &[])).await?;
    unset(api, node, CONDITION).await.map(drop)
}
