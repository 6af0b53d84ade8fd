//! The workload, and for each server a probe that writes and one that reads.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jepsen_tests::failover::PROBE;
use jepsen_tests::history::{self, Action, Outcome, Put, Range, Request, Run};
use skiff_test_support::{Fault, Rng};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::plan::Plan;
use super::servers::Server;
use crate::drive::recorder::Recorder;
use crate::drive::run::{clean, clients, witness};
use crate::drive::session::Session;
use crate::drive::shared::Shared;

const CLIENTS: u16 = 6;
/// Long, so that the workload hears what a server makes of a commit in doubt.
const PATIENCE: Duration = Duration::from_secs(10);
/// Short, so that a probe that hangs adds little to an outage.
const PROBE_PATIENCE: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// After this long over a healthy database, a server counts as needing a person.
const RECOVERY: Duration = Duration::from_secs(120);

/// What is wrong with a server, beside what the history shows.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0} took no write for {RECOVERY:?} over a healthy database")]
    NoWrites(String),
    #[error("{0} crashed: {1}")]
    Crash(String, String),
}

pub(super) struct Clients {
    pub(super) shared: Arc<Shared>,
    /// For each server, when its last acknowledged probe began.
    written: Vec<watch::Receiver<u64>>,
    callers: Vec<JoinHandle<()>>,
    witnesses: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Begins the history in `file`, once the first server serves.
    pub(super) async fn start(plan: &Plan<'_>, servers: &[Server], file: &Path) -> Result<Clients, Fault> {
        let endpoints: Vec<_> = servers.iter().map(Server::address).collect();
        let base = clean(&endpoints[0], plan.workload.name).await?;
        let run = Run {
            target: plan.title(),
            workload: plan.workload.name.to_owned(),
            seed: plan.seed,
            replay: plan.replay(),
            clients: servers.iter().map(|server| server.machine.name()).collect(),
            base,
            expect: (plan.workload.expect)(),
        };
        let pause = Duration::from_secs(CLIENTS.into()) / plan.options.rate;
        let shared = Arc::new(Shared::new(Recorder::new(file, run)?, endpoints, base, PATIENCE, pause, None));
        let mut callers = clients(plan.workload, CLIENTS, plan.seed, &shared).await?;
        let roaming = Session::new(&shared, Rng::derive(plan.seed, u64::MAX));
        let mut witnesses = vec![tokio::spawn(witness(roaming, plan.workload.name))];
        let mut written = Vec::new();
        for server in 0..servers.len() {
            let (sender, receiver) = watch::channel(0);
            written.push(receiver);
            callers.push(tokio::spawn(write(Session::pinned(&shared, server), server, sender)));
            callers.push(tokio::spawn(read(Session::pinned(&shared, server))));
            witnesses.push(tokio::spawn(witness(Session::pinned(&shared, server), PROBE)));
        }
        Ok(Clients { shared, written, callers, witnesses })
    }

    pub(super) fn now(&self) -> u64 {
        self.shared.recorder.now()
    }

    pub(super) fn mark(&self, kind: &str, detail: &str, start: u64, end: u64) {
        self.shared.recorder.fault(history::Fault {
            kind: kind.to_owned(),
            detail: detail.to_owned(),
            start,
            end,
        });
    }

    /// Waits until every server but the `dead` one has acknowledged a write that begins after now.
    pub(super) fn await_writes(&self, dead: Option<usize>) -> Result<(), Failure> {
        let now = self.now();
        for (server, mut written) in
            self.written.iter().cloned().enumerate().filter(|(server, _)| Some(*server) != dead)
        {
            let wait = timeout(RECOVERY, written.wait_for(|began| *began >= now));
            if !matches!(Handle::current().block_on(wait), Ok(Ok(_))) {
                return Err(Failure::NoWrites(self.shared.endpoints[server].clone()));
            }
        }
        Ok(())
    }

    /// Ends the calls, and lets the watches catch up with them.
    pub(super) async fn stop(self) -> Result<Arc<Shared>, Fault> {
        self.shared.stop();
        for caller in self.callers {
            caller.await?;
        }
        self.shared.complete();
        for witness in self.witnesses {
            witness.await?;
        }
        Ok(self.shared)
    }
}

async fn write(mut session: Session, server: usize, written: watch::Sender<u64>) {
    while !session.shared.stopped() {
        let (began, value) = (session.shared.recorder.now(), session.shared.value().to_string());
        let put = Put { key: format!("{PROBE}/{server}/{value}"), value, ..Put::default() };
        if let Outcome::Ok(_) = session.call_within(Request::Kv(Action::Put(put)), PROBE_PATIENCE).await {
            written.send_replace(began);
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// Goes on while all writers hang. The revision of an answer shows whether it is stale.
async fn read(mut session: Session) {
    while !session.shared.stopped() {
        let range = Range { key: format!("{PROBE}/"), ..Range::default() };
        session.call_within(Request::Kv(Action::Range(range)), PROBE_PATIENCE).await;
        sleep(PROBE_PAUSE).await;
    }
}
