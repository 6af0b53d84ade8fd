//! Forwards a question to upstream servers, with fail-over. CoreDNS: `plugin/forward` and `plugin/loop`.
//!
//! Equal questions share one flight. So a query that an upstream server sends back to us waits for itself
//! until the deadline, and does not multiply.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RecordType};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep_until};

use crate::cache::{Cache, Entry};
use crate::exchange::{ExchangeError, exchange};
use crate::limit::Throttle;
use crate::metrics;
use crate::wire::{Answer, Request};

/// Servers in one list.
pub(crate) const MAX_SERVERS: usize = 8;
/// After this time without a response the next server is asked too, or the only one again.
const HEDGE: Duration = Duration::from_secs(1);
/// Less than the 5 seconds that stub resolvers wait.
const DEADLINE: Duration = Duration::from_secs(4);
/// How long a server that did not respond is asked last.
const PENALTY: Duration = Duration::from_secs(30);

/// Upstream servers, in order of preference.
pub(crate) type Servers = Arc<[SocketAddr]>;

/// Where a name is forwarded.
#[derive(Default)]
pub(crate) struct Upstream {
    pub(crate) servers: Servers,
    pub(crate) force_tcp: bool,
}

impl From<&Servers> for Upstream {
    fn from(servers: &Servers) -> Upstream {
        Upstream { servers: servers.clone(), force_tcp: false }
    }
}

/// Whether a server is at one of the cluster DNS addresses.
pub(crate) fn is_own(server: SocketAddr, own: &[IpAddr]) -> bool {
    own.contains(&server.ip().to_canonical())
}

/// All that an answer depends on. Names compare without case.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) servers: Servers,
    pub(crate) force_tcp: bool,
    pub(crate) name: Name,
    pub(crate) kind: RecordType,
    pub(crate) dnssec_ok: bool,
    pub(crate) checking_disabled: bool,
}

impl Key {
    pub(crate) fn new(upstream: Upstream, name: &Name, kind: RecordType, request: &Request) -> Key {
        let (dnssec_ok, checking_disabled) = (request.dnssec_ok, request.metadata.checking_disabled);
        let Upstream { servers, force_tcp } = upstream;
        Key { servers, force_tcp, name: name.clone(), kind, dnssec_ok, checking_disabled }
    }
}

#[derive(Default)]
pub(crate) struct Forwarder {
    cache: Mutex<Cache>,
    flights: Mutex<HashMap<Key, Arc<OnceCell<Entry>>>>,
    /// When servers last failed to respond.
    silent: Mutex<HashMap<SocketAddr, Instant>>,
    warnings: Throttle,
}

/// A share in a flight. The flight ends with its outcome, or when nobody waits for it any more.
struct InflightWaiter<'a> {
    forwarder: &'a Forwarder,
    key: &'a Key,
    flight: Arc<OnceCell<Entry>>,
}

impl Drop for InflightWaiter<'_> {
    fn drop(&mut self) {
        let mut flights = self.forwarder.flights.lock();
        let over = self.flight.initialized() || Arc::strong_count(&self.flight) == 2;
        if over && flights.get(self.key).is_some_and(|flight| Arc::ptr_eq(flight, &self.flight)) {
            flights.remove(self.key);
        }
    }
}

impl Forwarder {
    pub(crate) fn cached(&self, key: &Key) -> Option<Answer> {
        let entry = self.cache.lock().get(key);
        let answer = entry.map(|entry| entry.answer());
        metrics::looked_up(answer.as_ref());
        answer
    }

    /// SERVFAIL if no server answers in time.
    pub(crate) async fn ask(&self, key: &Key) -> Answer {
        let flight = self.flights.lock().entry(key.clone()).or_default().clone();
        let waiter = InflightWaiter { forwarder: self, key, flight };
        let fetch = || async {
            let entry = self.fetch(key).await.unwrap_or_else(Entry::failure);
            self.cache.lock().insert(key.clone(), entry.clone());
            entry
        };
        waiter.flight.get_or_init(fetch).await.answer()
    }

    async fn fetch(&self, key: &Key) -> Option<Entry> {
        let mut order = key.servers.to_vec();
        order.sort_by_cached_key(|server| {
            self.silent.lock().get(server).filter(|at| at.elapsed() < PENALTY).copied()
        });
        let mut untried = order.into_iter();
        // The servers that have neither answered nor failed, in the order of asking.
        let mut waiting: Vec<SocketAddr> = Vec::new();
        let (mut attempts, mut cause) = (FuturesUnordered::new(), None);
        let deadline = Instant::now() + DEADLINE;
        let mut next = untried.next();
        loop {
            if let Some(server) = next {
                waiting.retain(|other| *other != server);
                waiting.push(server);
                attempts.push(async move { (server, Instant::now(), exchange(server, key).await) });
            } else if waiting.is_empty() {
                break;
            }
            next = tokio::select! {
                Some((server, began, outcome)) = attempts.next() => {
                    record(server, &outcome, began.elapsed());
                    waiting.retain(|other| *other != server);
                    self.note(server, !matches!(outcome, Err(ExchangeError::Io(_))));
                    match outcome {
                        Ok((packet, message)) => return Some(Entry::new(packet, &message)),
                        Err(error) => cause = Some((server, error)),
                    }
                    untried.next()
                }
                () = sleep_until(deadline.min(Instant::now() + HEDGE)) => {
                    waiting.iter().for_each(|server| self.note(*server, false));
                    if Instant::now() >= deadline {
                        break;
                    }
                    untried.next().or(waiting.first().copied())
                }
            };
        }
        if self.warnings.allows() {
            let cause = match cause {
                _ if !waiting.is_empty() => {
                    "no response in time; is it down, or does it forward to us?".to_owned()
                }
                Some((server, error)) => format!("{server}: {error}"),
                None => "the node has no resolver".to_owned(),
            };
            tracing::warn!(name = %key.name, servers = ?key.servers, cause, "failed to forward a DNS query");
        }
        None
    }

    fn note(&self, server: SocketAddr, responded: bool) {
        let mut silent = self.silent.lock();
        silent.retain(|other, at| *other != server && at.elapsed() < PENALTY);
        if !responded {
            silent.insert(server, Instant::now());
        }
    }
}

fn record(server: SocketAddr, outcome: &Result<(Vec<u8>, Message), ExchangeError>, took: Duration) {
    match outcome {
        Ok((_, message)) => metrics::forwarded(server, message.metadata.response_code, took),
        Err(ExchangeError::Code(code)) => metrics::forwarded(server, *code, took),
        Err(_) => {}
    }
}
