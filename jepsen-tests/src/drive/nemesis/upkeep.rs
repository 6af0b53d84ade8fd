//! What administrators do, in the middle of everything.

use std::time::Duration;

use async_trait::async_trait;
use jepsen_tests::history::{Outcome, Request};
use skiff_test_support::pb::etcdserverpb::DefragmentRequest;
use skiff_test_support::{Fault, Program};

use super::{Scene, Strike};
use crate::drive::session::Session;

/// How far behind the newest revision it may be compacted.
const BEHIND: u64 = 400;
/// Compactions of a burst, and the pause between two.
const BURST: i64 = 100;
const GAP: Duration = Duration::from_millis(3);
/// How long a server may take to defragment itself.
const PATIENCE: Duration = Duration::from_secs(30);

/// Compacts.
pub(super) struct Compact;

#[async_trait]
impl Strike for Compact {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let revision = scene.shared.newest() - scene.rng.below(BEHIND) as i64;
        if revision <= scene.shared.base {
            return Ok("nothing yet".to_owned());
        }
        let victim = scene.victim();
        let mut session = Session::pinned(&scene.shared, victim);
        // It is in the history, whatever came of it.
        Ok(match session.call(Request::Compact(revision)).await {
            Outcome::Ok(_) => format!("at {revision}"),
            Outcome::Failed(said) | Outcome::Unknown(said) => format!("at {revision}: {said}"),
        })
    }
}

/// Compacts again and again, without waiting for the work that each compaction causes.
pub(super) struct CompactBurst;

#[async_trait]
impl Strike for CompactBurst {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let last = scene.shared.newest() - scene.rng.below(BEHIND) as i64;
        if last <= scene.compacted {
            return Ok("nothing yet".to_owned());
        }
        Ok(format!("{} times, up to {last}", compact_in_a_burst(scene, last).await))
    }
}

/// Compacts in small steps up to `last`, and stops where the server gives no answer. Answers how many
/// compactions succeeded.
pub(crate) async fn compact_in_a_burst(scene: &mut Scene, last: i64) -> u64 {
    let victim = scene.victim();
    let mut session = Session::pinned(&scene.shared, victim);
    let step = (last - scene.compacted) / BURST + 1;
    let mut succeeded = 0;
    while scene.compacted < last {
        scene.compacted = last.min(scene.compacted + step);
        match session.call(Request::Compact(scene.compacted)).await {
            Outcome::Ok(_) => succeeded += 1,
            // Another nemesis has compacted further.
            Outcome::Failed(said) if said.contains("compacted") => continue,
            _ => break,
        }
        tokio::time::sleep(GAP).await;
    }
    succeeded
}

/// Defragments.
pub(super) struct Defragment;

#[async_trait]
impl Strike for Defragment {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let victim = scene.victim();
        let client = scene.fleet.administer(victim).with_deadline(PATIENCE);
        let endpoint = scene.fleet.endpoints().swap_remove(victim);
        Ok(match client.defragment(DefragmentRequest {}).await {
            Ok(_) => endpoint,
            Err(status) => format!("{endpoint}: {}", status.message()),
        })
    }
}

/// A new release, as administrators bring it: one member after the other, each once the last one answers.
pub(super) struct Upgrade;

#[async_trait]
impl Strike for Upgrade {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        scene.fleet.settle().await?;
        let order = scene.shuffled();
        let newer = scene.fleet.newer.clone();
        for at in &order {
            let member = &mut scene.fleet.machines[*at].member;
            member.stop().await?;
            if let (Some(newer), Program::Skiff(binary)) = (&newer, &mut member.options_mut().program) {
                binary.clone_from(newer);
            }
            member.start()?;
            member.ready().await?;
        }
        Ok(scene.names(&order))
    }
}
