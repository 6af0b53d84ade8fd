//! One run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jepsen_tests::history::{Action, Outcome, Request, Run, Watch};
use skiff_test_support::cluster::retry;
use skiff_test_support::hosts::Bridge;
use skiff_test_support::pb::etcdserverpb::DeleteRangeRequest;
use skiff_test_support::{Client, Fault, Rng, verify};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::fleet::Fleet;
use super::nemesis::{Scene, rage};
use super::plan::Plan;
use super::recorder::Recorder;
use super::reload::reload;
use super::session::Session;
use super::shared::Shared;
use super::target::Target;
use super::workload::{Workload, keys};

/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// How long the clients go on when all is healed.
const AFTERWARDS: Duration = Duration::from_secs(3);
/// How long anything may take that must succeed on healed servers.
pub(super) const HEALED: Duration = Duration::from_secs(60);
/// How long a watch of the witness lasts.
const WITNESSED: Duration = Duration::from_secs(5);

/// What a run left behind.
pub(crate) struct Ran {
    /// Its history.
    pub(crate) history: PathBuf,
    /// What was wrong with the servers, beside what the history shows.
    pub(crate) faults: Vec<String>,
}

/// Starts the servers, attacks them, heals them, and reads everything once more.
///
/// # Errors
/// When the run itself could not be done; that says nothing about the servers.
pub(crate) async fn run(plan: &Plan, bridge: Option<Bridge>) -> Result<Ran, Fault> {
    let history = plan.make_room()?;
    let machines = plan.machines();
    let mut fleet =
        Fleet::start(&plan.target, &plan.binary, bridge, plan.members, machines, &plan.servers()).await?;
    fleet.newer.clone_from(&plan.newer);
    let endpoints = fleet.endpoints();
    let base = clean(&endpoints[0], plan.workload.name).await?;
    let about = Run {
        target: format!("{}, {} members", plan.target, plan.members),
        workload: plan.workload.name.to_owned(),
        seed: plan.seed,
        replay: plan.replay.clone(),
        clients: endpoints.clone(),
        base,
        expect: (plan.workload.expect)(),
    };
    let recorder = Recorder::new(&history, about)?;
    let shared = Arc::new(Shared::new(recorder, endpoints, base, PATIENCE, plan.pause, plan.plant));
    let mut scene =
        Scene { fleet, shared: shared.clone(), rng: Rng::derive(plan.seed, u64::MAX), compacted: base };

    let clients = clients(plan.workload, plan.clients, plan.seed, &shared).await?;
    let witness = tokio::spawn(witness(
        Session::new(&shared, Rng::derive(plan.seed, u64::MAX - 1)),
        plan.workload.name,
    ));
    let raged = rage(&mut scene, &plan.nemeses, Instant::now() + plan.time).await;
    let mut faults = Vec::new();
    if raged.is_ok() {
        if let Err(fault) = scene.fleet.settle().await {
            faults.push(format!("servers are not responding after healing: {fault}"));
        }
        tokio::time::sleep(AFTERWARDS).await;
    }
    shared.stop();
    for client in clients {
        client.await?;
    }
    raged?;
    if faults.is_empty() {
        faults.extend(last_reads(plan.workload.name, &shared).await);
        faults.extend(same_everywhere(&scene.fleet).await);
    }
    shared.complete();
    witness.await?;
    if faults.is_empty() && matches!(plan.target, Target::Kine(_)) {
        match reload(&mut scene).await {
            Ok(()) => {
                faults.extend(last_reads(plan.workload.name, &shared).await);
                faults.extend(same_everywhere(&scene.fleet).await);
            }
            Err(fault) => faults.push(format!("failed to reload the replicas: {fault}")),
        }
    }
    shared.recorder.finish()?;
    let [answered, failed, unknown] = shared.recorder.counts();
    println!("{answered} operations completed, {failed} failed, {unknown} indeterminate");
    if answered == 0 {
        faults.push("no operation completed".to_owned());
    }
    ended(&scene.fleet, &mut faults);
    drop(scene);
    if faults.is_empty() {
        // Nobody needs what is left of servers that did well.
        std::fs::remove_dir_all(plan.servers()).or_else(|error| match error.kind() {
            std::io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        })?;
    }
    Ok(Ran { history, faults })
}

/// Removes what an earlier run left; answers the revision to begin from.
pub(super) async fn clean(endpoint: &str, workload: &str) -> Result<i64, Fault> {
    let client = Client::new(endpoint).with_deadline(PATIENCE);
    let all = keys(workload);
    let old = DeleteRangeRequest { key: all.key.into(), range_end: all.range_end.into(), prev_kv: false };
    let answer = retry(|| client.delete_range(old.clone())).await?;
    Ok(answer.header.map_or(0, |header| header.revision))
}

/// Starts the clients, after the first has made what they start from.
pub(super) async fn clients(
    workload: &Workload,
    count: u16,
    seed: u64,
    shared: &Arc<Shared>,
) -> Result<Vec<JoinHandle<()>>, Fault> {
    let client = |number: u64| (Session::new(shared, Rng::derive(seed, number)), (workload.client)(number));
    let (mut session, mut work) = client(u64::from(count));
    let deadline = Instant::now() + HEALED;
    while !work.prepare(&mut session).await {
        if Instant::now() > deadline {
            return Err("the servers rejected the workload's initial data".into());
        }
    }
    let start = |number| {
        let (mut session, mut work) = client(number);
        tokio::spawn(async move {
            while session.turn().await {
                work.turn(&mut session).await;
            }
        })
    };
    Ok((0..u64::from(count)).map(start).collect())
}

/// Watches all keys of the workload from the beginning to the end, so that every revision is known to the
/// checkers.
pub(super) async fn witness(mut session: Session, workload: &'static str) {
    let all = keys(workload);
    let mut next = session.shared.base + 1;
    let mut give_up = None;
    loop {
        let last = session.shared.last();
        let late = last > 0 && Instant::now() > *give_up.get_or_insert(Instant::now() + HEALED);
        if late || (last > 0 && next > last) {
            return;
        }
        let request = Watch {
            key: all.key.clone(),
            range_end: all.range_end.clone(),
            start_revision: next,
            prev_kv: true,
            ..Watch::default()
        };
        let (seen, compacted) = session.watch(request, WITNESSED, last).await;
        next = next.max(seen + 1).max(if compacted > 0 { compacted + 1 } else { 0 });
        if seen == 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Has every server read all keys; answers which could not.
pub(super) async fn last_reads(workload: &str, shared: &Arc<Shared>) -> Vec<String> {
    let mut faults = Vec::new();
    for (at, endpoint) in shared.endpoints.iter().enumerate() {
        let mut session = Session::pinned(shared, at);
        let deadline = Instant::now() + HEALED;
        loop {
            let all = Request::Kv(Action::Range(keys(workload)));
            match session.call_within(all, HEALED / 4).await {
                Outcome::Ok(_) => break,
                Outcome::Failed(said) | Outcome::Unknown(said) if Instant::now() > deadline => {
                    faults.push(format!("{endpoint} failed a read after all faults were healed: {said}"));
                    break;
                }
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }
    faults
}

/// Compares the states of our servers.
async fn same_everywhere(fleet: &Fleet) -> Option<String> {
    let names =
        fleet.machines.iter().map(|machine| (machine.member.name().to_owned(), machine.member.address()));
    let servers: Vec<(String, String)> = names.collect();
    if servers.is_empty() {
        return None;
    }
    verify::check_hashes_of(&servers).await.err().map(|fault| fault.to_string())
}

/// Processes that ended by themselves. etcd does so by design when its disk fails; ours must not.
fn ended(fleet: &Fleet, faults: &mut Vec<String>) {
    if fleet.target == Target::Etcd {
        fleet.ended.iter().for_each(|ended| println!("{ended}"));
    } else {
        faults.extend(fleet.ended.iter().cloned());
    }
}
