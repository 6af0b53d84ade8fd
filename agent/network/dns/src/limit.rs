//! Limits on what clients hold at once, and on how often they make us log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// More than a node has pods.
pub(crate) const GUARANTEED_CLIENTS: usize = 256;

/// A limit overall, and a lower one for each client. Once some clients have reached the overall one together, each
/// other still gets its guaranteed share.
pub(crate) struct Limit {
    overall: usize,
    per_client: usize,
    guaranteed: usize,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    overall: usize,
    by_client: HashMap<IpAddr, usize>,
}

/// One unit of a [`Limit`], until it is dropped.
pub(crate) struct Permit {
    limit: Arc<Limit>,
    pub(crate) client: IpAddr,
}

impl Limit {
    pub(crate) fn new(overall: usize, per_client: usize, guaranteed: usize) -> Arc<Limit> {
        Arc::new(Limit { overall, per_client, guaranteed, held: Mutex::default() })
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.held.lock().overall == 0
    }

    pub(crate) fn acquire(self: &Arc<Self>, client: IpAddr) -> Option<Permit> {
        let mut held = self.held.lock();
        let own = held.by_client.get(&client).copied().unwrap_or(0);
        let reserve = if own < self.guaranteed { GUARANTEED_CLIENTS * self.guaranteed } else { 0 };
        if held.overall >= self.overall + reserve || own >= self.per_client {
            return None;
        }
        held.overall += 1;
        *held.by_client.entry(client).or_default() += 1;
        Some(Permit { limit: self.clone(), client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut held = self.limit.held.lock();
        held.overall -= 1;
        if let Some(more) = held.by_client.remove(&self.client).filter(|count| *count > 1) {
            held.by_client.insert(self.client, more - 1);
        }
    }
}

/// Allows one log line a minute.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(crate) fn allows(&self) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|last| last.elapsed() >= LOG_INTERVAL);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}
