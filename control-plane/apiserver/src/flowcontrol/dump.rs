//! The debug endpoints under `/debug/api_priority_and_fairness/`.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/flowcontrol/apf_controller_debug.go`.

use super::FlowControl;
use super::priority_level::{Counts, Level};

const LEVELS: [&str; 10] = [
    "PriorityLevelName",
    "ActiveQueues",
    "IsIdle",
    "IsQuiescing",
    "WaitingRequests",
    "ExecutingRequests",
    "DispatchedRequests",
    "RejectedRequests",
    "TimedoutRequests",
    "CancelledRequests",
];
const QUEUES: [&str; 5] =
    ["PriorityLevelName", "Index", "PendingRequests", "ExecutingRequests", "SeatsInUse"];
/// The minimum column width.
const MIN_WIDTH: usize = 8;

impl FlowControl {
    /// The dump of this name, if there is one.
    pub(crate) fn dump(&self, name: &str) -> Option<String> {
        let seats = self.seats.lock();
        let levels = seats.levels.iter();
        let rows: Vec<Vec<String>> = match name {
            "dump_priority_levels" => levels.map(|(name, level)| level_row(name, level)).collect(),
            "dump_queues" => levels.flat_map(|(name, level)| queue_rows(name, level)).collect(),
            _ => return None,
        };
        drop(seats);
        let head: &[&str] = if name == "dump_queues" { &QUEUES } else { &LEVELS };
        Some(table(head, rows))
    }
}

fn level_row<W>(name: &str, level: &Level<W>) -> Vec<String> {
    let Counts { seated, refused, late, gone } = level.counts;
    let active = level.queues.values().filter(|queue| !queue.waiting.is_empty()).count();
    let states = [active.to_string(), level.is_idle().to_string(), level.is_leaving.to_string()];
    let requests = [level.waiting, level.working].map(|count| count.to_string());
    let counts = [seated, refused, late, gone].map(|count| count.to_string());
    [name.to_owned()].into_iter().chain(states).chain(requests).chain(counts).collect()
}

/// The rows of the non-empty queues.
fn queue_rows<W>(name: &str, level: &Level<W>) -> Vec<Vec<String>> {
    let rows = level.queues.iter().filter(|_| !level.limits.exempt).map(|(index, queue)| {
        let counts = [queue.waiting.len(), queue.working, queue.working].map(|count| count.to_string());
        [name.to_owned(), index.to_string()].into_iter().chain(counts).collect()
    });
    rows.collect()
}

/// Aligns rows in columns.
fn table(head: &[&str], rows: Vec<Vec<String>>) -> String {
    let head = head.iter().map(|cell| (*cell).to_owned()).collect();
    let rows: Vec<Vec<String>> = [head].into_iter().chain(rows).collect();
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(String::len).max();
    let mut text = String::new();
    for row in &rows {
        for (column, cell) in row.iter().enumerate() {
            if column + 1 == row.len() {
                text += cell;
            } else {
                // A comma, and a space at least.
                let width = (widest(column).unwrap_or(0) + 2).max(MIN_WIDTH);
                text += &format!("{:width$}", format!("{cell},"));
            }
        }
        text.push('\n');
    }
    text
}
