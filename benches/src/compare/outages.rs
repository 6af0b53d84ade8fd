//! Rows about a leader that goes away: for how long no write is acknowledged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::Signal;
use skiff_store::pb::etcdserverpb as pb;
use tokio::task::JoinSet;

use super::rows::*;
use super::visit::Visit;
use crate::client::{Link, Method};

const MEMBERS: usize = 3;
/// Time between two writes that look whether somebody leads.
const STEP: Duration = Duration::from_millis(2);
/// How long is looked before the leader goes, and at least afterwards.
const BEFORE: Duration = Duration::from_millis(200);
const AFTER: Duration = Duration::from_secs(1);
/// Writes must succeed again for this long.
const QUIET: Duration = Duration::from_millis(200);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

impl Visit<'_> {
    /// Measures both.
    pub(super) async fn outages(&mut self) {
        for (row, signal) in [(&KILLED, Signal::KILL), (&STOPPED, Signal::TERM)] {
            if !self.begin(row) {
                continue;
            }
            let figures = match self.peer.is_member() {
                true => self.outage(signal).await.map(|gap| vec![(TIME, gap.as_secs_f64() * 1e3)]),
                false => Err("not applicable: an SQL datastore has no Raft leader".to_owned()),
            };
            self.note(row, figures);
        }
    }

    async fn outage(&self, signal: Signal) -> Result<Duration, String> {
        let what = if signal == Signal::KILL { "killed" } else { "stopped" };
        let mut cluster = self.start(what, MEMBERS).await?;
        let leader = cluster.leader().await?;
        let mut links = Vec::new();
        for (_, server) in cluster.servers.iter().enumerate().filter(|(number, _)| *number != leader) {
            links.push(Link::open(&server.access(), 0).await.map_err(|e| e.to_string())?);
        }
        let mut prober = Prober { links, answered: Arc::default(), tasks: JoinSet::new(), sent: 0 };
        prober.probe_until(Instant::now() + BEFORE).await;
        cluster.servers[leader].signal(signal)?;
        let gone = Instant::now();
        prober.probe_until(gone + AFTER).await;
        // One that was asked to stop may lead for a while.
        while cluster.servers[leader].runs() || prober.since_last() > QUIET {
            if gone.elapsed() > FAILOVER_TIMEOUT {
                return Err(format!(
                    "no write succeeded within {FAILOVER_TIMEOUT:?} after the leader was {what}"
                ));
            }
            prober.probe_until(Instant::now() + QUIET).await;
        }
        let answered = prober.answered.lock().clone();
        Ok(longest_gap(answered, gone))
    }
}

/// Writes through the servers that stay, in turn, whether or not earlier writes were answered.
struct Prober {
    links: Vec<Arc<Link>>,
    /// When writes were acknowledged.
    answered: Arc<Mutex<Vec<Instant>>>,
    tasks: JoinSet<()>,
    sent: usize,
}

impl Prober {
    async fn probe_until(&mut self, end: Instant) {
        let mut clock = tokio::time::interval(STEP);
        while Instant::now() < end {
            clock.tick().await;
            let mut client = self.links[self.sent % self.links.len()].client().await;
            self.sent += 1;
            let key = format!("outage/{}", self.sent % 1000).into();
            let request = pb::PutRequest { key, value: "x".into(), ..Default::default() };
            let answered = self.answered.clone();
            self.tasks.spawn(async move {
                if client.call::<pb::PutResponse>(Method::Put, &request).await.is_ok() {
                    answered.lock().push(Instant::now());
                }
            });
            while self.tasks.try_join_next().is_some() {}
        }
    }

    fn since_last(&self) -> Duration {
        self.answered.lock().last().map_or(Duration::MAX, Instant::elapsed)
    }
}

/// The longest time without an acknowledged write, from the last one before a moment on.
fn longest_gap(mut answered: Vec<Instant>, moment: Instant) -> Duration {
    answered.sort();
    let before = answered.partition_point(|at| *at <= moment).saturating_sub(1);
    answered[before..].windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_from_the_last_write_before_it() {
        let start = Instant::now();
        let at = |millis: u64| start + Duration::from_millis(millis);
        let answered = vec![at(0), at(90), at(110), at(100), at(400), at(401)];
        // The 90 ms at the beginning are of no interest.
        assert_eq!(longest_gap(answered.clone(), at(95)), Duration::from_millis(290));
        assert_eq!(longest_gap(answered, at(400)), Duration::from_millis(1));
        assert_eq!(longest_gap(Vec::new(), start), Duration::ZERO);
    }
}
