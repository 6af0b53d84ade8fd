//! Rows that are a load on servers.

use std::sync::Arc;
use std::time::Duration;

use super::cluster::Cluster;
use super::rows::*;
use super::visit::{Figures, Visit};
use crate::client::Access;
use crate::gauge::{self, mebibytes};
use crate::load::{Operation, Pace, Plan, Workload, fill, run};
use crate::report::Run;

/// Connections of many clients.
const CONNECTIONS: usize = 100;
/// Part of a load's time that goes before it.
const WARM_UP: f64 = 0.2;
/// Clients that write while many watch, and wait until all have heard.
const WATCHED_CLIENTS: usize = 10;
/// Connections that watchers share: as many as API servers have, or a few more.
const WATCHER_CONNECTIONS: usize = 10;
/// Most clients of the steady load: enough that requests are made when they are due.
const STEADY_CLIENTS: usize = 500;
const RANGE_KEYS: u64 = 10_000;

/// What clients do.
#[derive(Clone, Copy)]
pub(super) enum Load {
    /// So many make requests of one kind.
    Requests(Workload, usize),
    Serializable,
    Range,
    Watch,
    Steady,
}

/// All of them, in the order in which they are measured.
pub(super) static LOADS: [(&Row, Load); 11] = [
    (&PUT_1, Load::Requests(Workload::Put, 1)),
    (&PUT_100, Load::Requests(Workload::Put, 100)),
    (&PUT_1000, Load::Requests(Workload::Put, 1000)),
    (&CREATE, Load::Requests(Workload::Create, 100)),
    (&UPDATE, Load::Requests(Workload::Update, 100)),
    (&GET_1, Load::Requests(Workload::Get, 1)),
    (&GET_100, Load::Requests(Workload::Get, 100)),
    (&GET_SERIALIZABLE, Load::Serializable),
    (&RANGE, Load::Range),
    (&WATCH, Load::Watch),
    (&STEADY, Load::Steady),
];

impl Visit<'_> {
    fn plan(&self, workload: Workload, clients: usize) -> Plan {
        // Each load lasts as long over all its turns.
        let duration = self.options.duration / self.options.turns() as u32;
        let workload = match workload {
            // kine takes no other writes than transactions.
            Workload::Put if !self.peer.is_member() => Workload::Update,
            workload => workload,
        };
        let (connections, warm_up) = (clients.min(CONNECTIONS), duration.mul_f64(WARM_UP));
        Plan { workload, clients, connections, duration, warm_up, ..Plan::default() }
    }

    /// Measures one of the [`LOADS`].
    pub(super) async fn load(&mut self, cluster: &Cluster, row: &'static Row, what: Load) {
        self.tell(row.name);
        let requests = async |plan: Plan| load(cluster, &plan).await.map(|(_, figures)| figures);
        let figures = match what {
            Load::Requests(workload, clients) => requests(self.plan(workload, clients)).await,
            Load::Serializable => {
                requests(Plan { serializable: true, ..self.plan(Workload::Get, 100) }).await
            }
            Load::Range => range(cluster, &self.plan(Workload::List, 1)).await,
            Load::Watch => {
                let (watchers, connections) = (self.options.watchers, WATCHER_CONNECTIONS);
                watch(cluster, &Plan { watchers, connections, ..self.plan(Workload::Watch, WATCHED_CLIENTS) })
                    .await
            }
            Load::Steady => self.steady_load(cluster).await,
        };
        self.note(row, figures);
    }

    /// The same number of requests a second for both, which the first one can bear.
    async fn steady_load(&mut self, cluster: &Cluster) -> Figures {
        let rate = match self.steady {
            Some(rate) => rate,
            None => {
                let (run, _) = load(cluster, &self.plan(Workload::Kubernetes, 100)).await?;
                *self.steady.insert((run.total.per_second / 2.0).max(1.0))
            }
        };
        let pace = Pace::Open(rate);
        let plan = Plan { pace, ..self.plan(Workload::Kubernetes, STEADY_CLIENTS) };
        let (run, figures) = load(cluster, &plan).await?;
        match run.missed {
            0 => Ok(figures),
            missed => Err(format!("the server cannot sustain the rate: {missed} requests were never sent")),
        }
    }

    /// Counts in runs of their own how often servers have the disk write.
    pub(super) async fn count_syncs(&mut self) {
        for (row, clients) in [(&PUT_1, 1), (&PUT_100, 100), (&PUT_1000, 1000)] {
            if !self.options.wants(row) {
                continue;
            }
            self.tell(&format!("{}: {SYNCS}", row.name));
            let figures = self.syncs(clients).await.map(|count| vec![(SYNCS, count)]);
            self.note(row, figures.map_err(|why| format!("{SYNCS}: {why}")));
        }
    }

    async fn syncs(&self, clients: usize) -> Result<f64, String> {
        self.can_trace.clone()?;
        let dir = self.dir.join(format!("traced{clients}"));
        let cluster = Cluster::start(self.peer, &dir, self.options.members, true).await?;
        cluster.settle().await?;
        let before = cluster.syncs()?;
        let run = run(&cluster.access(), &self.plan(Workload::Put, clients)).await?;
        Ok((cluster.syncs()? - before) as f64 / run.writes.max(1) as f64)
    }
}

/// Runs a load; answers the usual figures too.
async fn load(cluster: &Cluster, plan: &Plan) -> Result<(Run, Vec<(&'static str, f64)>), String> {
    let access = cluster.access();
    prepare(&access, plan).await?;
    let before = cluster.spent()?;
    let run = run(&access, plan).await?;
    let spent = cluster.spent()? - before;
    if run.total.requests == 0 {
        return Err(match run.failures.first_key_value() {
            Some((failure, _)) => format!("no request succeeded: {failure}"),
            None => "no request was sent: the duration is too short".to_owned(),
        });
    }
    let mut figures = vec![
        (THROUGHPUT, run.total.per_second),
        (P50, run.total.latency_us.p50),
        (P99, run.total.latency_us.p99),
        (CPU, micros(spent.cpu) / run.made.max(1) as f64),
    ];
    if run.writes > 0 {
        figures.push((WRITTEN, spent.written as f64 / run.writes as f64));
    }
    Ok((run, figures))
}

/// Writes what is to be read before anything is measured.
async fn prepare(access: &Arc<Access>, plan: &Plan) -> Result<(), String> {
    match plan.workload.reads() {
        true => fill(access, plan).await.map(drop).map_err(|e| format!("failed to write the keys: {e}")),
        false => Ok(()),
    }
}

async fn range(cluster: &Cluster, plan: &Plan) -> Figures {
    let plan = Plan { keys: RANGE_KEYS, limit: 0, prefix: "range/".to_owned(), ..plan.clone() };
    prepare(&cluster.access(), &plan).await?;
    let mut before = 0;
    for server in &cluster.servers {
        gauge::forget_peak(server.pid()?)?;
        before += gauge::memory(server.pid()?)?.0;
    }
    let (run, _) = load(cluster, &plan).await?;
    let mut peak = 0;
    for server in &cluster.servers {
        peak += gauge::memory(server.pid()?)?.1;
    }
    // Less than a mebibyte more is noise, and no base for a ratio.
    let more = mebibytes(peak.saturating_sub(before)).max(1.0);
    Ok(vec![(TIME, run.total.latency_us.p50 / 1e3), (MEMORY, more)])
}

async fn watch(cluster: &Cluster, plan: &Plan) -> Figures {
    let before = cluster.spent()?;
    let run = run(&cluster.access(), plan).await?;
    let spent = cluster.spent()? - before;
    if run.missing_events > 0 {
        return Err(format!("{} events were not received", run.missing_events));
    }
    let events = run.of(Operation::Event).ok_or("no events were received")?;
    let all = run.writes * plan.watchers as u64;
    Ok(vec![
        (THROUGHPUT, events.per_second),
        (P99, events.latency_us.p99),
        (CPU, micros(spent.cpu) / all.max(1) as f64),
    ])
}

fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}
