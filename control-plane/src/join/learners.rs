//! Learner management on the leader: promotes learners that have caught up and removes stalled ones, so that
//! others can join. K3s: `manageLearners` of `pkg/etcd/etcd.go`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_raft::Node;
use skiff_store::{ApiError, Cluster, Error};
use tokio::time::Instant;

// Former names.
#[doc(hidden)]
pub use self::StallDetector as Watch;

/// The poll interval, unless the membership changes first.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval while a learner is waiting for promotion.
const LEARNER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A learner's replication progress.
#[derive(Debug, Clone, Copy)]
struct Progress {
    matched: Option<u64>,
    since: Instant,
}

/// Detects stalled learners, without acting on them.
#[derive(Debug)]
pub struct StallDetector {
    seen: BTreeMap<u64, Progress>,
    stalled: Duration,
}

impl StallDetector {
    /// Treats a learner as stalled after this long without progress.
    #[must_use]
    pub fn new(stalled: Duration) -> StallDetector {
        StallDetector { seen: BTreeMap::new(), stalled }
    }

    /// Records each learner's match index; returns the stalled learners.
    pub fn step(&mut self, now: Instant, learners: &[(u64, Option<u64>)]) -> Vec<u64> {
        self.seen.retain(|id, _| learners.iter().any(|(learner, _)| learner == id));
        let mut stalled = Vec::new();
        for (id, matched) in learners {
            let progress = self.seen.entry(*id).or_insert(Progress { matched: *matched, since: now });
            if progress.matched != *matched {
                *progress = Progress { matched: *matched, since: now };
            } else if now.duration_since(progress.since) >= self.stalled {
                stalled.push(*id);
            }
        }
        stalled
    }
}

/// Manages learners whenever this member is the leader, until dropped. A learner without progress for
/// `stalled` is removed.
pub async fn run(node: Arc<Node>, stalled: Duration) {
    let mut watch = StallDetector::new(stalled);
    loop {
        let pause = if watch.seen.is_empty() { POLL_INTERVAL } else { LEARNER_POLL_INTERVAL };
        // Check on a membership change and on a timeout alike.
        let _ = tokio::time::timeout(pause, node.members_changed()).await;
        if !node.leads() {
            // A new leader starts counting from zero.
            watch.seen.clear();
            continue;
        }
        let Ok(members) = node.members(false).await else { continue };
        let learners = members.iter().filter(|member| member.is_learner);
        let learners: Vec<(u64, Option<u64>)> =
            learners.map(|member| (member.id, node.replicated(member.id))).collect();
        for (id, _) in learners.iter().filter(|(_, matched)| matched.is_some()) {
            promote(&node, *id).await;
        }
        for id in watch.step(Instant::now(), &learners) {
            let member = format!("{id:x}");
            match node.remove(id).await {
                Ok(_) => {
                    tracing::warn!(member, "a learner made no progress and was removed; it can rejoin")
                }
                Err(error) => {
                    tracing::warn!(member, %error, "failed to remove a stalled learner")
                }
            }
        }
    }
}

async fn promote(node: &Node, id: u64) {
    let member = format!("{id:x}");
    match node.promote(id).await {
        Ok(_) => tracing::info!(member, "promoted a learner to a voting member"),
        Err(Error::Api(ApiError::LearnerNotReady)) => {
            tracing::debug!(member, "a learner has not caught up yet")
        }
        Err(error) => tracing::debug!(member, %error, "failed to promote a learner; retrying"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALLED: Duration = Duration::from_secs(300);

    #[tokio::test(start_paused = true)]
    async fn only_who_makes_no_progress_is_removed() {
        let start = Instant::now();
        let mut watch = StallDetector::new(STALLED);
        let half = STALLED / 2;
        assert!(watch.step(start, &[(1, None), (2, Some(1)), (3, Some(5))]).is_empty());
        assert!(watch.step(start + half, &[(1, None), (2, Some(2)), (3, Some(5))]).is_empty());
        assert_eq!(watch.step(start + STALLED, &[(1, None), (2, Some(2)), (3, Some(5))]), [1, 3]);
        // A rejoin resets the timer.
        assert!(watch.step(start + STALLED, &[(2, Some(3))]).is_empty());
        assert!(watch.step(start + STALLED + half, &[(1, None), (2, Some(4))]).is_empty());
        assert_eq!(watch.step(start + 3 * STALLED, &[(1, None), (2, Some(5))]), [1]);
    }
}
