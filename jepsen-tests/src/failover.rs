//! What a run whose database fails over adds to a history, and the outages that follow from it.
//!
//! Beside the workload, a probe of each server puts new keys below [`PROBE`]. The other constants are kinds of
//! [`Fault`] that mark what the harness knows.

use std::ops::Range;

use serde::Serialize;

use crate::history::{Action, Fault, History, Operation, Put, Request};

/// The probes' keys begin with this and a slash. Each is put once, and never deleted.
pub const PROBE: &str = "probe";
/// The database replicates asynchronously throughout the run, and so may lose its last commits.
pub const ASYNCHRONOUS: &str = "asynchronous";
/// What the primary committed within this time has reached every standby.
pub const REPLICATED: &str = "replicated";
/// A standby became the primary.
pub const PROMOTION: &str = "promotion";
/// A server died while the database was healthy.
pub const DEATH: &str = "death";
/// The server that the detail names was killed, and had not yet written again.
pub const SERVER_DOWN: &str = "server down";

/// How long writes took to work again.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Outage {
    /// [`PROMOTION`] or [`DEATH`].
    pub after: String,
    /// The fault behind it.
    pub nemesis: String,
    /// Until every server that was not killed had acknowledged a write that began afterwards; none if one never did.
    pub seconds: Option<f64>,
}

/// Whether the history is marked [`ASYNCHRONOUS`].
pub fn is_asynchronous(history: &History) -> bool {
    marks(history, ASYNCHRONOUS).next().is_some()
}

/// The outage after each promotion and death that some server lived through.
pub fn outages(history: &History) -> Vec<Outage> {
    let outage = |mark: &Fault| {
        let is_down = |name: &str| {
            marks(history, SERVER_DOWN)
                .any(|down| down.detail == name && (down.start..=down.end).contains(&mark.start))
        };
        let live = (0..).zip(&history.run.clients).filter(|(_, name)| !is_down(name));
        let first = |server| {
            writes_of(history, server).filter(|write| write.start >= mark.start).map(|write| write.end).min()
        };
        let slowest = live.map(|(server, _)| first(server)).max_by_key(|end| end.unwrap_or(u64::MAX))?;
        let seconds = slowest.map(|end| end.saturating_sub(mark.start) as f64 / 1e9);
        Some(Outage { after: mark.kind.clone(), nemesis: mark.detail.clone(), seconds })
    };
    history
        .faults
        .iter()
        .filter(|mark| mark.kind == PROMOTION || mark.kind == DEATH)
        .filter_map(outage)
        .collect()
}

/// The times between a server's acknowledged probes, and from the last of them to its last attempt.
pub(crate) fn gaps(history: &History, server: u32) -> Vec<Range<u64>> {
    let attempts = probes(history).filter(|(_, probe, _)| probe.client == server);
    let last = attempts.map(|(_, probe, _)| probe.end).max();
    let mut ends: Vec<u64> = writes_of(history, server).map(|write| write.end).chain(last).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

pub(crate) fn marks<'h>(history: &'h History, kind: &'h str) -> impl Iterator<Item = &'h Fault> {
    history.faults.iter().filter(move |fault| fault.kind == kind)
}

/// The probes' writes, acknowledged or not, each with its index.
pub(crate) fn probes(history: &History) -> impl Iterator<Item = (usize, &Operation, &Put)> {
    history.operations.iter().enumerate().filter_map(|(index, operation)| match &operation.request {
        Request::Kv(Action::Put(put)) if put.key.split_once('/')?.0 == PROBE => Some((index, operation, put)),
        _ => None,
    })
}

fn writes_of(history: &History, server: u32) -> impl Iterator<Item = &Operation> {
    probes(history)
        .map(|(_, probe, _)| probe)
        .filter(move |probe| probe.client == server && probe.answer().is_some())
}
