//! The leader's record of the voters that it cannot reach, and the removal of a dead voter that has been replaced.
//! K3s: the status checks in `manageLearners` of `pkg/etcd/etcd.go`; it removes no dead voter.
//!
//! The records let every server report the same health, and a new leader recognise a replacement. They are written
//! only when a voter fails or returns. Downtime is measured on the leader's monotonic clock, from its election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_raft::Node;
use skiff_store::{Cluster, Error};
use tokio::time::Instant;

use crate::records::{Change, Records};
use crate::supervisor::unregister_member;

/// The key prefix of the records, followed by the member ID in hexadecimal.
pub(crate) const PREFIX: &str = "/skiff/unreachable/";
const VERSION: u32 = 1;
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A voter is unreachable once every probe has failed for this long.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(10);

type Ids = BTreeSet<u64>;

/// The record of an unreachable voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Outage {
    version: u32,
    /// The voters when it last responded; any other is a replacement.
    voters: Ids,
    /// The number of voters before the oldest outage that was open then. No removal goes below it.
    size: usize,
}

/// The key of a member's record.
pub(crate) fn key_of(id: u64) -> String {
    format!("{PREFIX}{id:x}")
}

/// The voters that the leader cannot reach.
pub(crate) async fn unreachable(records: &Records) -> Result<Ids, Error> {
    Ok(outages(records).await?.into_keys().collect())
}

/// The records by member; `None` for one of an unknown version, which is never acted on.
async fn outages(records: &Records) -> Result<BTreeMap<u64, Option<Outage>>, Error> {
    let parsed = records.list(PREFIX).await?.into_iter().filter_map(|(id, record)| {
        let outage = serde_json::from_slice::<Outage>(&record.value).ok();
        Some((u64::from_str_radix(&id, 16).ok()?, outage.filter(|outage| outage.version == VERSION)))
    });
    Ok(parsed.collect())
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Record(u64, Outage),
    Clear(u64),
    Remove(u64),
}

/// Decides from the results of probes, without I/O.
#[derive(Default)]
struct Monitor {
    dead_timeout: Option<Duration>,
    /// The voters before the previous round of probes.
    previous: Option<Ids>,
    /// Since when each failing voter has failed, and the voters before that.
    failing: BTreeMap<u64, (Instant, Ids)>,
}

impl Monitor {
    fn observe(&mut self, now: Instant, voters: &Ids, failed: &Ids) {
        let previous = self.previous.replace(voters.clone());
        self.failing.retain(|id, _| failed.contains(id));
        for id in failed {
            let before = previous.as_ref().filter(|previous| previous.contains(id)).unwrap_or(voters);
            self.failing.entry(*id).or_insert_with(|| (now, before.clone()));
        }
    }

    fn next(&self, now: Instant, voters: &Ids, outages: &BTreeMap<u64, Option<Outage>>) -> Option<Action> {
        if let Some(id) = outages.keys().find(|id| !self.failing.contains_key(id)) {
            return Some(Action::Clear(*id));
        }
        self.failing.iter().find_map(|(id, (since, before))| {
            let down = now.duration_since(*since);
            let Some(outage) = outages.get(id) else {
                let size = outages.values().flatten().map(|open| open.size).fold(before.len(), usize::min);
                let outage = Outage { version: VERSION, voters: before.clone(), size };
                return (down >= UNREACHABLE_AFTER).then_some(Action::Record(*id, outage));
            };
            let outage = outage.as_ref()?;
            let is_replaced = voters.len() > outage.size
                && voters.difference(&outage.voters).any(|new| !self.failing.contains_key(new));
            (is_replaced && down >= self.dead_timeout?).then_some(Action::Remove(*id))
        })
    }

    async fn round(&mut self, node: &Node, records: &Records) -> Result<(), Error> {
        let voters = voters_of(node).await?;
        let mut failed = Ids::new();
        if !node.leads() {
            self.observe(Instant::now(), &voters, &failed);
            return Ok(());
        }
        let probes: Vec<_> = voters.iter().map(|id| node.reaches(*id)).collect();
        let responses = futures::future::join_all(probes).await;
        failed.extend(voters.iter().zip(responses).filter(|(_, responds)| !responds).map(|(id, _)| *id));
        let now = Instant::now();
        self.observe(now, &voters, &failed);
        let outages = outages(records).await?;
        if !node.leads() || voters_of(node).await? != voters {
            return Ok(());
        }
        match self.next(now, &voters, &outages) {
            Some(Action::Record(id, outage)) => {
                let text = serde_json::to_vec(&outage).map_err(|e| Error::Other(e.to_string()))?;
                records.change(&[Change::Create(key_of(id), text.into())]).await?;
                tracing::warn!(member = format!("{id:x}"), "a voting member is unreachable");
            }
            Some(Action::Clear(id)) => _ = records.delete(&key_of(id)).await?,
            Some(Action::Remove(id)) => {
                node.remove(id).await?;
                tracing::warn!(
                    member = format!("{id:x}"),
                    "removed a dead member: its replacement has caught up"
                );
                unregister_member(records, id).await?;
            }
            None => {}
        }
        Ok(())
    }
}

async fn voters_of(node: &Node) -> Result<Ids, Error> {
    Ok(node
        .members(false)
        .await?
        .iter()
        .filter(|member| !member.is_learner)
        .map(|member| member.id)
        .collect())
}

/// Probes the voters whenever this member is the leader, until dropped. One that has been unreachable for
/// `dead_timeout` is removed, once a server that joined after its failure votes.
pub async fn run(node: Arc<Node>, dead_timeout: Option<Duration>) {
    let records = Records::new(node.clone());
    let mut monitor = Monitor { dead_timeout, ..Monitor::default() };
    loop {
        if let Err(error) = monitor.round(&node, &records).await {
            tracing::debug!(%error, "failed to check the members' health; retrying");
        }
        let _ = tokio::time::timeout(PROBE_INTERVAL, node.members_changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));

    struct Simulation {
        monitor: Monitor,
        now: Instant,
        voters: Ids,
        outages: BTreeMap<u64, Option<Outage>>,
    }

    impl Simulation {
        fn new(size: u64, dead_timeout: Option<Duration>) -> Simulation {
            let monitor = Monitor { dead_timeout, ..Monitor::default() };
            let mut simulation = Simulation {
                monitor,
                now: Instant::now(),
                voters: (1..=size).collect(),
                outages: BTreeMap::new(),
            };
            simulation.run(1, &[], &[]);
            simulation
        }

        /// Adds voters, probes once a second while some are down, and returns the voters.
        fn run(&mut self, seconds: u32, added: &[u64], down: &[u64]) -> Vec<u64> {
            self.voters.extend(added);
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                let failed = down.iter().copied().filter(|id| self.voters.contains(id)).collect();
                self.monitor.observe(self.now, &self.voters, &failed);
                match self.monitor.next(self.now, &self.voters, &self.outages) {
                    Some(Action::Record(id, outage)) => _ = self.outages.insert(id, Some(outage)),
                    Some(Action::Clear(id)) => _ = self.outages.remove(&id),
                    Some(Action::Remove(id)) => _ = self.voters.remove(&id),
                    None => {}
                }
            }
            self.voters.iter().copied().collect()
        }
    }

    #[test]
    fn a_removal_takes_the_flag_the_timeout_and_a_replacement() {
        assert_eq!(Simulation::new(3, None).run(999, &[4], &[3]), [1, 2, 3, 4]);
        assert_eq!(Simulation::new(4, TIMEOUT).run(999, &[], &[3]), [1, 2, 3, 4]);
        let mut cluster = Simulation::new(3, TIMEOUT);
        assert_eq!(cluster.run(60, &[4], &[3]), [1, 2, 3, 4]);
        assert_eq!(cluster.run(2, &[], &[3]), [1, 2, 4]);
        assert!(cluster.outages.is_empty());
    }

    #[test]
    fn a_voter_that_returns_has_not_been_replaced() {
        let mut cluster = Simulation::new(3, TIMEOUT);
        cluster.run(10, &[4], &[3]);
        assert!(cluster.outages.is_empty(), "a restart is no outage");
        cluster.run(1, &[], &[3]);
        assert!(cluster.outages.contains_key(&3));
        cluster.run(1, &[], &[]);
        assert_eq!(cluster.run(999, &[], &[3]), [1, 2, 3, 4]);
    }

    #[test]
    fn each_healthy_replacement_stands_for_one_voter() {
        let mut cluster = Simulation::new(5, TIMEOUT);
        assert_eq!(cluster.run(999, &[6], &[4, 5]), [1, 2, 3, 5, 6]);
        assert_eq!(cluster.run(1, &[7], &[5]), [1, 2, 3, 6, 7]);
        assert_eq!(Simulation::new(5, TIMEOUT).run(999, &[6], &[5, 6]), [1, 2, 3, 4, 5, 6]);

        // The second fails while the first one's replacement makes them six.
        let mut cluster = Simulation::new(5, TIMEOUT);
        cluster.run(20, &[6], &[4]);
        assert_eq!(cluster.run(999, &[], &[4, 5]), [1, 2, 3, 5, 6]);
        assert_eq!(cluster.run(1, &[7], &[5]), [1, 2, 3, 6, 7]);
    }

    #[test]
    fn a_new_leader_knows_the_replacement_and_restarts_the_timeout() {
        let mut cluster = Simulation::new(3, TIMEOUT);
        cluster.run(50, &[4], &[3]);
        cluster.monitor = Monitor { dead_timeout: TIMEOUT, ..Monitor::default() };
        assert_eq!(cluster.run(60, &[], &[3]), [1, 2, 3, 4]);
        assert_eq!(cluster.run(1, &[], &[3]), [1, 2, 4]);
    }
}
