//! One run: the start, the faults, and the last reads.

use std::path::Path;
use std::sync::Arc;

use jepsen_tests::failover::{ASYNCHRONOUS, PROBE};
use skiff_test_support::{Fault, verify};
use skiff_testbed::Lab;

use super::clients::{Clients, Failure};
use super::database::Database;
use super::galera::Galera;
use super::nemesis::Scene;
use super::options::{Kind, Replication};
use super::patroni::Patroni;
use super::plan::Plan;
use super::route::Router;
use super::semisync::SemiSync;
use super::servers::Server;
use crate::drive::machine::Machine;
use crate::drive::run::last_reads;
use crate::drive::shared::Shared;

pub(super) const HISTORY: &str = "history.jsonl";

/// Host numbers; those of the servers begin at 1.
const FIRST_NODE: u8 = 11;
const DCS: u8 = 20;
const PROXY: u8 = 21;

/// What a run showed beside its history.
pub(super) struct Ran {
    pub(super) failures: Vec<String>,
    /// How often a server ended by itself, and was restarted.
    pub(super) exits: usize,
}

/// Leaves the history and the logs in `out`.
pub(super) fn run(plan: &Plan<'_>, binary: &Path, out: &Path) -> Result<Ran, Fault> {
    let lab = Lab::start();
    lab.inside(|| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let _context = runtime.enter();
        let mut scene = start(&lab, plan, binary, out);
        let clients = runtime.block_on(Clients::start(plan, &scene.servers, &out.join(HISTORY)))?;
        if !scene.synchronous {
            clients.mark(ASYNCHRONOUS, "", 0, 0);
        }
        clients.await_writes(None)?;
        scene.settle(&clients, 0);
        let failure = plan.steps.iter().try_for_each(|step| scene.inject(&clients, *step)).err();
        let mut failures: Vec<_> = failure.iter().map(Failure::to_string).collect();
        let shared = runtime.block_on(clients.stop())?;
        if failures.is_empty() {
            failures = runtime.block_on(read_all(plan, &shared));
        }
        // A replica can hide what the database has lost.
        scene.servers.iter().for_each(Server::wipe);
        scene.servers.iter().for_each(Server::start);
        failures.extend(runtime.block_on(read_all(plan, &shared)));
        shared.recorder.finish()?;

        let mut exits = 0;
        for server in &scene.servers {
            let (count, crash) = server.exits();
            exits += count;
            failures.extend(crash.map(|line| Failure::Crash(server.address(), line).to_string()));
        }
        Ok(Ran { failures, exits })
    })
}

fn start<'l>(lab: &'l Lab, plan: &Plan<'_>, binary: &Path, out: &Path) -> Scene<'l> {
    let boot = |number, role| Machine::new(lab.host(number, None), role, out);
    let synchronous = plan.replication == Replication::Sync;
    // A synchronous primary commits only while it has a standby, also after a failover.
    let count = if synchronous { 3 } else { 2 };
    let nodes = (0..count).map(|node| boot(FIRST_NODE + node, "database")).collect();
    let mut database: Box<dyn Database> = match plan.kind {
        Kind::Postgres => Box::new(Patroni::start(nodes, boot(DCS, "dcs"), binary, synchronous)),
        Kind::Mariadb => Box::new(SemiSync::start(nodes, synchronous)),
        Kind::Galera => Box::new(Galera::start(nodes)),
    };
    let router = Router::start(plan.kind, plan.route, database.nodes(), || boot(PROXY, "proxy"));
    let server = |number| Server::new(lab, number, binary, &router.endpoint(), plan.options.plant, out);
    let servers = (1..=plan.options.servers).map(server).collect();
    let scene = Scene { lab, servers, router, primary: database.settle(), database, synchronous };
    scene.steer(false);
    scene.servers.iter().for_each(Server::start);
    scene
}

/// Has every server read all keys, and compares their hashes; returns what failed.
async fn read_all(plan: &Plan<'_>, shared: &Arc<Shared>) -> Vec<String> {
    for keys in [PROBE, plan.workload.name] {
        let failures = last_reads(keys, shared).await;
        if !failures.is_empty() {
            return failures;
        }
    }
    let servers: Vec<_> = shared.endpoints.iter().map(|address| (address.clone(), address.clone())).collect();
    verify::check_hashes_of(&servers).await.err().iter().map(Fault::to_string).collect()
}
