//! The end of a run over SQL. A running server answers from its replica, which hides what compaction did
//! to the tables; only a replica that is loaded from them shows it.

use jepsen_tests::history;
use skiff_test_support::Fault;
use skiff_test_support::pb::etcdserverpb::CompactionRequest;
use tonic::Code;

use super::nemesis::{Scene, compact_in_a_burst};
use super::run::HEALED;

/// Compacts the whole history, then restarts every server. What they answer afterwards is judged like any
/// other read.
///
/// # Errors
/// When the compaction fails, or a server does not come back.
pub(super) async fn reload(scene: &mut Scene) -> Result<(), Fault> {
    let (start, revision) = (scene.shared.recorder.now(), scene.shared.newest());
    compact_in_a_burst(scene, revision - 1).await;
    let client = scene.fleet.administer(0).with_deadline(HEALED);
    match client.compact(CompactionRequest { revision, physical: true }).await {
        // Out of range: a nemesis has compacted that far.
        Err(status) if status.code() != Code::OutOfRange => {
            return Err(format!("the last compaction failed: {}", status.message()).into());
        }
        _ => {}
    }
    scene.fleet.revive()?;
    for machine in &mut scene.fleet.machines {
        machine.member.kill();
    }
    let settled = scene.fleet.settle().await;
    let (detail, end) = (format!("of all replicas, compacted at {revision}"), scene.shared.recorder.now());
    scene.shared.recorder.fault(history::Fault { kind: "reload".to_owned(), detail, start, end });
    settled
}
