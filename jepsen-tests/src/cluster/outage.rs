//! Outages: the gaps between the successes of something that is tried all the time.

use std::collections::BTreeMap;
use std::fmt;

use super::history::{Endpoint, Fault, History, Time};

/// Something that succeeds again and again while the cluster works.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// A write is acknowledged.
    Writes(Endpoint),
    /// A watch delivers an event.
    Watch(Endpoint),
    /// A controller reconciles a change.
    Controllers,
    /// The kubelet of this node renews its Lease.
    Lease(String),
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Signal::Writes(endpoint) => write!(f, "writes, {endpoint}"),
            Signal::Watch(endpoint) => write!(f, "watch, {endpoint}"),
            Signal::Controllers => f.write_str("controllers"),
            Signal::Lease(node) => write!(f, "Lease of {node}"),
        }
    }
}

/// The sorted times at which each signal succeeded.
pub fn signals(history: &History) -> BTreeMap<Signal, Vec<Time>> {
    let mut signals = BTreeMap::from([(Signal::Controllers, history.reconciles.clone())]);
    for write in &history.writes {
        signals.entry(Signal::Writes(write.endpoint.clone())).or_default().extend(write.acknowledged());
    }
    for watch in &history.watches {
        let times = watch.events.iter().map(|event| event.at);
        signals.entry(Signal::Watch(watch.list.endpoint.clone())).or_default().extend(times);
    }
    for (name, node) in &history.nodes {
        signals.insert(Signal::Lease(name.clone()), node.heartbeats.clone());
    }
    signals.values_mut().for_each(|times| times.sort_unstable());
    signals
}

/// The periods from `from` to `to` without a success.
pub fn gaps(successes: &[Time], from: Time, to: Time) -> impl Iterator<Item = (Time, Time)> {
    let within = move || successes.iter().copied().filter(move |at| (from..to).contains(at));
    [from].into_iter().chain(within()).zip(within().chain([to.max(from)]))
}

/// The longest time without a success while a fault lasted. An outage may begin long after its fault.
pub fn longest(successes: &[Time], fault: &Fault) -> Time {
    gaps(successes, fault.start, fault.end).map(|(from, to)| to - from).max().unwrap_or(0)
}
