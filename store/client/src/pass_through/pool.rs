//! The endpoint pool and its load balancing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::endpoint::Endpoint;
use super::link::{Link, Readiness, Sender};
use super::options::Options;

/// How long calls may drain on an endpoint that was removed.
const LEAVING: Duration = Duration::from_secs(30);

/// All endpoints. Dropping it disconnects them.
pub(super) struct Pool {
    links: Links,
    next: AtomicUsize,
    changed: Arc<Notify>,
    options: Arc<Options>,
    _crew: JoinSet<()>,
}

type Links = Arc<RwLock<Arc<[Arc<Link>]>>>;

/// An endpoint chosen for a call.
pub(super) struct Choice {
    pub(super) link: Arc<Link>,
    pub(super) sender: Sender,
    /// The connection's number, for [`Link::retire`].
    pub(super) number: u64,
}

/// Maintains one link per endpoint as endpoints are added and removed.
struct ConnectionManager {
    links: Links,
    changed: Arc<Notify>,
    options: Arc<Options>,
    running: Vec<(Arc<Link>, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl ConnectionManager {
    fn set(&mut self, endpoints: &[Endpoint]) {
        while self.tasks.try_join_next().is_some() {}
        let gone = self.running.extract_if(.., |(link, _)| !endpoints.contains(&link.endpoint));
        for (link, running) in gone.collect::<Vec<_>>() {
            tracing::info!(endpoint = link.name, "the endpoint was removed");
            self.tasks.spawn(async move {
                tokio::time::sleep(LEAVING).await;
                running.abort();
            });
        }
        for endpoint in endpoints {
            if !self.running.iter().any(|(link, _)| link.endpoint == *endpoint) {
                let link = Arc::new(Link::new(endpoint.clone(), self.changed.clone()));
                let running = self.tasks.spawn(Arc::clone(&link).run(self.options.clone()));
                self.running.push((link, running));
            }
        }
        *self.links.write() = self.running.iter().map(|(link, _)| Arc::clone(link)).collect();
        self.changed.notify_waiters();
    }

    async fn follow(mut self, mut endpoints: watch::Receiver<Vec<Endpoint>>) {
        while endpoints.changed().await.is_ok() {
            let now = endpoints.borrow_and_update().clone();
            // An empty endpoint list is ignored.
            if !now.is_empty() {
                self.set(&now);
            }
        }
        // Keep the current links for as long as the pool is used.
        std::future::pending().await
    }
}

impl Pool {
    /// Connects to current and future endpoints.
    pub(super) fn start(mut endpoints: watch::Receiver<Vec<Endpoint>>, options: Arc<Options>) -> Self {
        let changed = Arc::new(Notify::new());
        let links: Links = Arc::new(RwLock::new(Arc::new([])));
        let mut manager = ConnectionManager {
            links: links.clone(),
            changed: changed.clone(),
            options: options.clone(),
            running: Vec::new(),
            tasks: JoinSet::new(),
        };
        let first = endpoints.borrow_and_update().clone();
        manager.set(&first);
        let mut tasks = JoinSet::new();
        tasks.spawn(manager.follow(endpoints));
        Pool { links, next: AtomicUsize::new(0), changed, options, _crew: tasks }
    }

    /// All links, in round-robin order.
    pub(super) fn in_turn(&self) -> impl Iterator<Item = Arc<Link>> + use<> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let links = self.links.read().clone();
        let count = links.len();
        (0..count).filter_map(move |step| links.get(first.wrapping_add(step) % count).cloned())
    }

    /// True if an endpoint is up.
    pub(super) fn healthy(&self) -> bool {
        self.links.read().iter().any(|link| matches!(link.readiness(), Readiness::Up(..)))
    }

    /// Waits until an endpoint is up, or none is up or connecting.
    pub(super) async fn settled(&self) -> bool {
        self.pick(&[]).await.is_ok()
    }

    /// The next endpoint in round-robin order that is up and not in `tried`. Waits a bounded time
    /// for those still connecting.
    ///
    /// # Errors
    /// Every endpoint with its last error.
    pub(super) async fn pick(&self, tried: &[(String, String)]) -> Result<Choice, String> {
        let deadline = Instant::now() + self.options.connect_timeout;
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let mut connecting = false;
            let mut unfit = None;
            for link in self.in_turn() {
                if tried.iter().any(|(name, _)| *name == link.name) {
                    continue;
                }
                match link.readiness() {
                    Readiness::Up(sender, number) => {
                        let fit = link.fit();
                        let choice = Choice { link, sender, number };
                        if fit {
                            return Ok(choice);
                        }
                        unfit = Some(choice);
                    }
                    Readiness::Connecting => connecting = true,
                    Readiness::Down(_) => {}
                }
            }
            // It may have recovered, and otherwise returns the best error.
            if let Some(choice) = unfit {
                return Ok(choice);
            }
            if !connecting || timeout_at(deadline, changed).await.is_err() {
                return Err(self.errors(tried));
            }
        }
    }

    fn errors(&self, tried: &[(String, String)]) -> String {
        let error = |link: &Arc<Link>| match tried.iter().find(|(name, _)| *name == link.name) {
            Some((_, error)) => error.clone(),
            None => match link.readiness() {
                Readiness::Down(error) => error,
                _ => "not connected yet".to_owned(),
            },
        };
        let errors: Vec<_> =
            self.links.read().iter().map(|link| format!("{}: {}", link.name, error(link))).collect();
        errors.join("; ")
    }
}
