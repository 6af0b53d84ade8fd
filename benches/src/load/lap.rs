//! One run from its connections to its figures.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::audience::Audience;
use super::footprint::Curve;
use super::record::Recorder;
use super::ticket::Tickets;
use super::watchers::{Opened, Watchers};
use super::worker::{Setting, Worker};
use super::{Pace, Plan, Workload, compactor, fill};
use crate::client::{Access, Client, Link};
use crate::report::Run;

/// Recorders: clients of different threads seldom wait for each other's.
const RECORDERS: usize = 8;
/// Time for all clients to get going before the first request is due.
const RUN_UP: Duration = Duration::from_millis(20);

/// Makes the requests of a plan, and tells how long the answers took.
///
/// # Errors
/// A sentence: the plan cannot be carried out, or the servers cannot be reached.
pub async fn run(access: &Arc<Access>, plan: &Plan) -> Result<Run, String> {
    plan.check()?;
    plan.gauged.look(Instant::now())?;
    if plan.workload.reads() {
        fill(access, plan)
            .await
            .map_err(|e| format!("failed to write the keys for the read workload: {e}"))?;
    }
    let mut links = Vec::new();
    for number in 0..plan.connections.min(plan.clients) {
        links.push(Link::open(access, number).await.map_err(|e| e.to_string())?);
    }
    let setting = Arc::new(Setting::new(plan));
    let mut workers = Vec::with_capacity(plan.clients);
    for number in 0..plan.clients {
        let client = links[number % links.len()].client().await;
        workers.push(Worker::new(setting.clone(), client, number as u64));
    }
    let prepared = try_join_all(workers.iter_mut().map(Worker::prepare)).await;
    prepared.map_err(|e| format!("failed to write the cluster's objects: {e}"))?;
    let watches =
        Opened::open(&setting, access).await.map_err(|e| format!("failed to start a watch: {e}"))?;
    let audience = Arc::new(Audience::new(plan.watchers));
    let start = Instant::now() + RUN_UP;
    let mut recorder = Recorder::new(start + plan.warm_up);
    let watchers = watches.listen(&setting, &audience, &recorder);
    let tickets = Tickets::new(plan, start, access.call_timeout);
    let recorders = (0..RECORDERS.min(plan.clients)).map(|_| Mutex::new(recorder.clone())).collect();
    // Else events would pile up: one write is many events.
    let follows = plan.workload == Workload::Watch && matches!(plan.pace, Pace::Closed(_));
    let spared = follows.then_some(plan.clients as u64 - 1);
    let lap = Arc::new(Lap { setting, start, tickets, recorders, audience, spared });
    let (client, mut curve) = (links[0].client().await, Curve::default());
    tokio::select! {
        biased;
        never = lap.accompany(client, &mut recorder, &mut curve) => match never {},
        driven = lap.drive(workers) => driven?,
    }
    Ok(Run { footprint: curve.points, ..lap.told(recorder, plan, watchers).await })
}

/// What the clients of a run share while it goes on.
struct Lap {
    setting: Arc<Setting>,
    start: Instant,
    tickets: Tickets,
    recorders: Vec<Mutex<Recorder>>,
    audience: Arc<Audience>,
    /// Clients wait until all watchers have heard of all but so many writes.
    spared: Option<u64>,
}

impl Lap {
    /// Compacts and looks at the server, as far as the plan says, until it is dropped.
    async fn accompany(&self, client: Client, recorder: &mut Recorder, curve: &mut Curve) -> Infallible {
        let plan = &self.setting.plan;
        let compact = async {
            if let Some(interval) = plan.compact {
                compactor::run(client, interval, recorder).await;
            }
        };
        tokio::join!(compact, plan.gauged.follow(self.start, curve));
        std::future::pending().await
    }

    /// Lets the clients work until it is enough.
    async fn drive(self: &Arc<Self>, workers: Vec<Worker>) -> Result<(), String> {
        let count = workers.len();
        let mut tasks = JoinSet::new();
        for (number, worker) in workers.into_iter().enumerate() {
            tasks.spawn(self.clone().work(worker, number));
        }
        let lap = self.clone();
        let clock = tokio::task::spawn_blocking(move || lap.tickets.keep_time(count));
        clock.await.map_err(|_| "the timer task failed".to_owned())?;
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(|_| "a client task failed".to_owned())?;
        }
        Ok(())
    }

    async fn work(self: Arc<Self>, mut worker: Worker, number: usize) {
        tokio::time::sleep_until(self.start.into()).await;
        let mut free = Instant::now();
        while let Some(ticket) = self.tickets.next(free).await {
            let (operation, answer) = worker.work(ticket).await;
            free = Instant::now();
            if self.setting.is_watched(operation) && answer.is_ok() {
                self.audience.wrote();
            }
            self.recorders[number % self.recorders.len()].lock().record(operation, ticket.due, free, answer);
            if let Some(spared) = self.spared {
                self.audience.keep_up(spared).await;
                free = Instant::now();
            }
        }
    }

    /// Waits for the last events, and adds everything up.
    async fn told(&self, mut sum: Recorder, plan: &Plan, watchers: Watchers) -> Run {
        for recorder in &self.recorders {
            sum.add(recorder.lock().clone());
        }
        let missed = self.tickets.missed(sum.requests());
        self.audience.keep_up(0).await;
        let missing = self.audience.missing(0);
        for recorder in watchers.finish().await {
            sum.add(recorder);
        }
        Run::new(plan, &sum, missed, missing)
    }
}
