//! Whether a change of the membership would endanger the quorum, as the leader sees it.
//! Upstream: `mayAddMember` and `mayRemoveMember` of etcd's server.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;

use super::core::Core;

/// A peer counts once it has been connected for so long: etcd's `HealthInterval`.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// What is remembered of the peers' connections.
#[derive(Default)]
pub(crate) struct Health {
    /// The uptime at which each voter was last found disconnected.
    lapses: Mutex<BTreeMap<u64, Duration>>,
    /// See [`Node::allow_early_reconfiguration`](super::Node::allow_early_reconfiguration).
    pub(super) allows_early: AtomicBool,
}

/// The member answered lately; this one always has.
pub(super) fn is_connected(core: &Core, id: u64) -> bool {
    if id == core.member_id {
        return true;
    }
    let metrics = core.raft().metrics();
    let answered =
        metrics.borrow_watched().heartbeat.as_ref().and_then(|all| all.get(&id).cloned().flatten());
    core.peers.is_active(id) && answered.is_some_and(|at| at.elapsed() <= core.config.rpc_timeout())
}

/// Notes which voters are disconnected now.
pub(super) fn note_lapses(core: &Core) {
    let (membership, now) = (core.membership(), core.contact.uptime());
    let down: Vec<u64> = membership.voter_ids().filter(|id| !is_connected(core, *id)).collect();
    let mut lapses = core.health.lapses.lock();
    lapses.retain(|_, at| now.saturating_sub(*at) < HEALTH_INTERVAL);
    lapses.extend(down.into_iter().map(|id| (id, now)));
}

/// How many voters there are, and how many of them have been connected for the health interval.
fn count(core: &Core) -> (usize, usize) {
    let early = core.health.allows_early.load(Ordering::Relaxed);
    let is_steady = |id: &u64| {
        let since = core.health.lapses.lock().get(id).copied().unwrap_or_default();
        let long_enough = early || core.contact.uptime().saturating_sub(since) >= HEALTH_INTERVAL;
        *id == core.member_id || long_enough && is_connected(core, *id)
    };
    let membership = core.membership();
    (membership.voter_ids().count(), membership.voter_ids().filter(is_steady).count())
}

/// There is still a quorum if the new member votes and is down. A single member may always grow.
pub(super) fn may_add(core: &Core, learner: bool) -> bool {
    let (voters, steady) = count(core);
    voters == 1 || steady > voters.div_ceil(2) || learner && core.health.allows_early.load(Ordering::Relaxed)
}

/// The others are a quorum without this voter, or it is down and adds nothing to one.
pub(super) fn may_remove(core: &Core, id: u64) -> bool {
    let (voters, steady) = count(core);
    !is_connected(core, id)
        || !core.membership().voter_ids().any(|voter| voter == id)
        || steady - 1 > (voters - 1) / 2
}
