//! The figures of one run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Figures;
use crate::load::{Footprint, Operation, Pace, Plan, Recorder, Series};

/// One run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Run {
    /// Clients that asked at the same time.
    pub clients: usize,
    /// Connections they shared.
    pub connections: usize,
    /// Requests that were due in a second; none where each waited for the one before.
    pub rate: Option<f64>,
    /// Watches on what was written.
    pub watchers: usize,
    /// All requests together, but not the events.
    pub total: Figures,
    /// The same by what was asked for, and the events.
    pub operations: Vec<Figures>,
    /// Writes that were acknowledged, those of the warm-up among them.
    pub writes: u64,
    /// All requests that were made, whatever came of them, and those of the warm-up.
    pub made: u64,
    /// Requests that were due and not made, because all clients were waiting.
    pub missed: u64,
    /// Events that no watcher got.
    pub missing_events: u64,
    /// Why requests failed, and how many.
    pub failures: BTreeMap<String, u64>,
    /// Memory and disk of the server over time, where they were looked at.
    pub footprint: Vec<Footprint>,
}

impl Run {
    pub(crate) fn new(plan: &Plan, noted: &Recorder, missed: u64, missing_events: u64) -> Self {
        let series = |operation: Operation| noted.series[operation as usize].as_deref();
        let mut total = Series::default();
        let requests = Operation::ALL.into_iter().filter(|operation| *operation != Operation::Event);
        for series in requests.filter_map(series) {
            total.add(series.clone());
        }
        let figures = |operation| series(operation).map(|series| Figures::new(operation.name(), series));
        Run {
            clients: plan.clients,
            connections: plan.connections.min(plan.clients),
            rate: match plan.pace {
                Pace::Open(rate) => Some(rate),
                Pace::Closed(_) => None,
            },
            watchers: plan.watchers,
            total: Figures::new("all", &total),
            operations: Operation::ALL.into_iter().filter_map(figures).collect(),
            writes: noted.writes(),
            made: noted.requests(),
            missed,
            missing_events,
            failures: noted.failures.clone(),
            footprint: Vec::new(),
        }
    }

    /// The figures of one operation.
    pub fn of(&self, operation: Operation) -> Option<&Figures> {
        self.operations.iter().find(|figures| figures.operation == operation.name())
    }
}
