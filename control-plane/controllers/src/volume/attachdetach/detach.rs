//! Detaches a volume from a node. Upstream: `reconcile` of `attachdetach/reconciler`, and `csiAttacher.Detach`.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_kube::controller::{ReconcileContext, ReconcileResult, delete_options};
use skiff_kube::core::Node;
use skiff_kube::{Error, Object, ObjectKey};
use tokio::time::Instant;

use super::AttachDetachController;
use super::node::{self, NodeState};
use super::state::{Volume, VolumeId};
use crate::volume::optional;

/// How long a node that is not Ready has to unmount a volume.
const MAX_WAIT_FOR_UNMOUNT: Duration = Duration::from_secs(6 * 60);

#[derive(Debug, PartialEq, Eq)]
enum Detach {
    /// It is not mounted.
    Safe,
    /// It may be mounted; with the cause.
    Forced(&'static str),
    /// It is mounted; with the time until it is forced, if it will be.
    Wait(Option<Duration>),
}

/// A node that was deleted cannot report an unmount, and counts as one that is not Ready.
fn decide(id: &VolumeId, node: Option<&NodeState>, waited: Duration, force_on_timeout: bool) -> Detach {
    match node {
        Some(node) if !node.in_use.contains(id) => Detach::Safe,
        Some(node) if node.is_out_of_service => Detach::Forced("the node is out of service"),
        Some(node) if node.is_ready => Detach::Wait(None),
        _ if !force_on_timeout => Detach::Wait(None),
        _ if waited >= MAX_WAIT_FOR_UNMOUNT => {
            Detach::Forced("the node is not Ready and has not unmounted it")
        }
        _ => Detach::Wait(Some(MAX_WAIT_FOR_UNMOUNT - waited)),
    }
}

/// The time to unmount does not begin while a pod may be writing to the volume.
fn detach_requests(
    volume: &Volume,
    known: &BTreeMap<String, Instant>,
    now: Instant,
) -> BTreeMap<String, Instant> {
    let unused = volume.unneeded_on().filter(|node| !volume.placements[*node].has_stranded_pod);
    unused.map(|node| (node.clone(), known.get(node).copied().unwrap_or(now))).collect()
}

impl AttachDetachController {
    /// The nodes to detach a volume from, and since when.
    pub(super) fn note_detach_requests(&self, volume: &Volume) -> BTreeMap<String, Instant> {
        let mut all = self.detach_requested.lock();
        let known = all.remove(&volume.id).unwrap_or_default();
        let now = Instant::now();
        let mut requested = detach_requests(volume, &known, now);
        if !requested.is_empty() {
            all.insert(volume.id.clone(), requested.clone());
        }
        for node in volume.unneeded_on() {
            requested.entry(node.clone()).or_insert(now);
        }
        requested
    }

    pub(super) async fn detach(
        &self,
        context: &ReconcileContext,
        volume: &Volume,
        node: &str,
        waited: Duration,
    ) -> ReconcileResult {
        let (id, placement) = (&volume.id, &volume.placements[node]);
        let Some(attachment) = placement.attachment.as_ref().filter(|attachment| !attachment.is_deleting())
        else {
            return self.report_attached(context, id, node, false).await.map(|()| None);
        };
        let forced = match decide(id, placement.node.as_ref(), waited, self.force_detach_on_timeout) {
            Detach::Wait(remaining) => return Ok(remaining),
            Detach::Forced(cause) => Some(cause),
            Detach::Safe => None,
        };
        // The kubelet lists a volume in volumesInUse before it looks for it in volumesAttached. So once it is gone
        // from the latter in a version of the Node that lacks it in the former, it is not mounted and will not be.
        let withdraw = |node: &mut Node| {
            if forced.is_none() && node::is_in_use(node, id) {
                return Err(Error::conflict(format!("volume {} is in use on node {}", id.0, node.name())));
            }
            node::set_attached(node, id, false);
            Ok(())
        };
        if let Some(live) = optional(context.get_live(&self.nodes, &ObjectKey::new("", node)).await)? {
            context.modify_subresource(&self.nodes, &live, "status", &withdraw).await?;
        }
        context.delete(&self.attachments, &attachment.key(), &delete_options(attachment.uid())).await?;
        if let Some(cause) = forced {
            tracing::warn!(volume = id.unique_name(), node, cause, "force detaching a volume");
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::Placement;
    use super::*;

    #[test]
    fn the_wait_does_not_run_out_under_a_pod_that_has_lost_its_claim() {
        let (node, then) = (|| "n".to_owned(), Instant::now());
        let now = then + MAX_WAIT_FOR_UNMOUNT;
        for (has_stranded_pod, since) in [(false, Some(&then)), (true, None)] {
            let placement =
                Placement { has_stranded_pod, attachment: Some(Default::default()), ..Placement::default() };
            let id = VolumeId(ObjectKey::new("d", "v"));
            let volume = Volume { id, is_exclusive: true, placements: [(node(), placement)].into() };
            assert_eq!(detach_requests(&volume, &[(node(), then)].into(), now).get("n"), since);
        }
    }

    #[test]
    fn a_mounted_volume_is_forced_only_off_a_node_that_is_out_of_service_or_long_unhealthy() {
        let id = VolumeId::parse("kubernetes.io/csi/example.com^a^b").unwrap();
        assert_eq!((id.driver(), id.handle()), ("example.com", "a^b"));
        let node = |is_ready, is_out_of_service| NodeState {
            is_ready,
            is_out_of_service,
            in_use: vec![id.clone()],
            ..NodeState::default()
        };
        let minutes = |count: u64| Duration::from_secs(60 * count);
        assert_eq!(decide(&id, Some(&NodeState::default()), minutes(0), true), Detach::Safe);
        assert_eq!(decide(&id, Some(&node(true, false)), minutes(600), true), Detach::Wait(None));
        assert!(matches!(decide(&id, Some(&node(true, true)), minutes(0), false), Detach::Forced(_)));
        for unhealthy in [Some(&node(false, false)), None] {
            assert_eq!(decide(&id, unhealthy, minutes(5), true), Detach::Wait(Some(minutes(1))));
            assert!(matches!(decide(&id, unhealthy, minutes(6), true), Detach::Forced(_)));
            assert_eq!(decide(&id, unhealthy, minutes(6), false), Detach::Wait(None));
        }
    }
}
