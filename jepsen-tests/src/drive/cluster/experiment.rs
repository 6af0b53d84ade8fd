//! One seed: its faults one after the other, with pods that move during each.
//!
//! A fault lasts until the rest of the cluster has shown that it works without the target. So a node that does not
//! fail over is never saved by the end of the fault, and a slow machine only makes the run longer.

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use jepsen_tests::cluster::check;
use jepsen_tests::cluster::history::{History, Time};
use reqwest::Method;
use serde_json::json;
use skiff_test_support::{Fault, Rng};
use skiff_testbed::require;

use super::fleet::{AGENTS, Config, hosts, node_name};
use super::nemesis::{self, Nemesis};
use super::options::{Datastore, Options, Plant, name, names};
use super::pods::{MIGRANT, RESIDENT, STATEFULSETS};
use super::schedule::{Step, schedule};
use super::session::{self, Session};

/// Runs a seed; the logs go to `out`.
pub(super) fn run(options: &Options, datastore: Datastore, seed: u64, out: &Path) -> Result<History, Fault> {
    let config = Config {
        binary: options.common.binary()?,
        datastore,
        vip: !options.common.no_vip,
        server_args: failover_settings(options.grace_period),
        heartbeat: Duration::from_secs(2),
        probe_interval: Duration::from_millis(400),
        seed,
        out: out.to_owned(),
    };
    let (nemeses, faults) = match options.plant {
        Some(Plant::StickyBalancer) => (&[Nemesis::CutDatastore][..], 1),
        Some(Plant::ForceDelete) => (&[Nemesis::AgentCut][..], 1),
        None if options.nemesis.is_empty() => (Nemesis::value_variants(), options.faults),
        None => (&options.nemesis[..], options.faults),
    };
    let steps = schedule(seed, faults, nemeses, options.grace_period);
    let history = session::record(&config, |session| {
        for set in [RESIDENT, MIGRANT] {
            session.apply(Method::POST, STATEFULSETS, &set.manifest())?;
        }
        steps.iter().try_for_each(|step| run_step(session, step, options))
    })?;
    let title = format!("{}, seed {seed}", name(&datastore));
    Ok(History { title, replay: replay(options, &config), ..history })
}

/// Upstream's settings for a quick failover, which keep the faults short.
fn failover_settings(grace_period: Duration) -> Vec<String> {
    let mut flags =
        vec![format!("--kube-controller-manager-arg=node-monitor-grace-period={}s", grace_period.as_secs())];
    for taint in ["not-ready", "unreachable"] {
        flags.push(format!("--kube-apiserver-arg=default-{taint}-toleration-seconds=1"));
    }
    for component in ["controller-manager", "scheduler"] {
        for setting in ["lease-duration=8s", "renew-deadline=6s"] {
            flags.push(format!("--kube-{component}-arg=leader-elect-{setting}"));
        }
    }
    flags
}

fn replay(options: &Options, config: &Config) -> String {
    let faults = match options.plant {
        Some(plant) => format!("--plant={}", name(&plant)),
        None if options.nemesis.is_empty() => format!("--faults={}", options.faults),
        None => format!("--faults={} --nemesis={}", options.faults, names(&options.nemesis)),
    };
    format!(
        "make consistency ARGS=\"cluster --datastore={} --seeds={} {faults} --grace-period={}s --binary={}{}\"",
        name(&config.datastore),
        config.seed,
        options.grace_period.as_secs(),
        config.binary.display(),
        if config.vip { "" } else { " --no-vip" },
    )
}

fn run_step(session: &mut Session<'_>, step: &Step, options: &Options) -> Result<(), Fault> {
    let (nemesis, mut rng, roles) = (step.nemesis, Rng::new(step.seed), session.roles()?);
    let holder =
        step.role.and_then(|role| roles.holder(role)).filter(|host| nemesis.targets().contains(host));
    let target = holder.unwrap_or(*rng.pick(nemesis.targets()));
    let mut others: Vec<String> = hosts().filter(|host| *host != target).map(node_name).collect();
    others.sort_by_cached_key(|_| rng.next_u64());
    let (hit, from, to, refuge) = (&node_name(target), &others[0], &others[1], &others[2]);
    place_pods(session, hit, from)?;

    session.with_fault(nemesis, target, |session, fault| {
        let Session { admin, recorder, fleet, .. } = session;
        if !nemesis.is_survivable() {
            std::thread::sleep(step.hold);
            return Ok(());
        }
        match options.plant {
            Some(Plant::StickyBalancer) => nemesis::pin(fleet, AGENTS[0], target)?,
            Some(Plant::ForceDelete) => {
                session.wait("the controller", async || RESIDENT.assign(admin, refuge).await)?;
                session.apply(Method::DELETE, &RESIDENT.pod_path(), &json!({"gracePeriodSeconds": 0}))?;
            }
            None => {}
        }
        // From a node that goes NotReady the cluster has to evict the pod. From any other, the operator deletes it.
        let evicted = nemesis.silences_node() && step.hold > options.grace_period;
        let found_anomaly = session.wait("failover", async || {
            if has_anomaly(&recorder.history(), options.plant) {
                return Ok(true);
            }
            let resident = match evicted {
                true => RESIDENT.assign(admin, refuge).await,
                false => RESIDENT.move_to(admin, recorder, refuge).await,
            };
            let migrant = MIGRANT.move_to(admin, recorder, to).await;
            session.has_worked_since(fault.start + step.hold.as_nanos() as Time, Some((fault, target)))?;
            migrant?;
            if fault.unhealthy.is_empty() {
                resident?;
            }
            RESIDENT.is_leaving(admin, hit).await.map(|()| false)
        })?;
        Ok(require(!found_anomaly, "the run was ended at its first anomaly")?)
    })?;
    place_pods(session, refuge, to)
}

fn place_pods(session: &Session<'_>, resident: &str, migrant: &str) -> Result<(), Fault> {
    let Session { admin, recorder, .. } = session;
    session.wait("pods to move", async || {
        let moved = tokio::join!(
            RESIDENT.move_to(admin, recorder, resident),
            MIGRANT.move_to(admin, recorder, migrant)
        );
        moved.0.and(moved.1)
    })
}

/// Whether the checkers of nodes and pods find the planted bug; without one, anything.
pub(super) fn has_anomaly(history: &History, plant: Option<Plant>) -> bool {
    match plant {
        Some(Plant::StickyBalancer) => {
            let mut nodes = history.nodes.clone();
            nodes.retain(|name, _| *name == node_name(AGENTS[0]));
            check::nodes(&History { nodes, faults: history.faults.clone(), ..History::default() }).found > 0
        }
        Some(Plant::ForceDelete) => check::pods(history).found > 0,
        None => check::nodes(history).found + check::pods(history).found > 0,
    }
}
