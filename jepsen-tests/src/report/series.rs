//! Throughput and latency over time.

use std::time::Duration;

use crate::history::{History, Outcome, Request};

/// How many parts the time of a run is cut into.
const PARTS: usize = 160;
const SECOND: f64 = 1e9;

/// One part of the time.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    /// Calls that ended in it, per second: answered, failed, in doubt.
    pub(super) rates: [f64; 3],
    /// The p50 and p99 of the answered calls, in seconds.
    pub(super) latencies: Option<[f64; 2]>,
}

/// All of a run.
#[derive(Debug)]
pub(super) struct Series {
    /// Nanoseconds from the beginning to the last end.
    pub(super) time: u64,
    pub(super) parts: Vec<Part>,
    /// Calls in all: answered, failed, in doubt.
    pub(super) counts: [u64; 3],
    /// The p50 and p99 of all answered calls.
    pub(super) latency: Option<[Duration; 2]>,
}

impl Series {
    pub(super) fn of(history: &History) -> Self {
        let ends = history.operations.iter().map(|operation| operation.end);
        let time = ends.chain(history.faults.iter().map(|fault| fault.end)).max().unwrap_or(0).max(1);
        let mut counts = [0; 3];
        let mut parts = vec![([0_u64; 3], Vec::new()); PARTS];
        for operation in history.operations.iter().filter(|operation| is_call(&operation.request)) {
            let sort = match operation.outcome {
                Outcome::Ok(_) => 0,
                Outcome::Failed(_) => 1,
                Outcome::Unknown(_) => 2,
            };
            counts[sort] += 1;
            let part = u128::from(operation.end) * PARTS as u128 / u128::from(time);
            let (ended, latencies) = &mut parts[(part as usize).min(PARTS - 1)];
            ended[sort] += 1;
            if sort == 0 {
                latencies.push(operation.end.saturating_sub(operation.start));
            }
        }
        let long = time as f64 / SECOND / PARTS as f64;
        let latency = percentiles(parts.iter().flat_map(|(_, latencies)| latencies).copied().collect());
        let parts = parts.into_iter().map(|(ended, latencies)| Part {
            rates: ended.map(|count| count as f64 / long),
            latencies: percentiles(latencies).map(|both| both.map(|latency| latency.as_secs_f64())),
        });
        Self { time, parts: parts.collect(), counts, latency }
    }
}

/// The p50 and p99 of latencies in nanoseconds, by nearest rank.
fn percentiles(mut latencies: Vec<u64>) -> Option<[Duration; 2]> {
    latencies.sort_unstable();
    let at = |percent: usize| Duration::from_nanos(latencies[(latencies.len() * percent).div_ceil(100) - 1]);
    (!latencies.is_empty()).then(|| [at(50), at(99)])
}

/// Whether it is one call that is answered at once: a lock waits for others, a watch goes on, and
/// the calls of logical steps are there themselves.
fn is_call(request: &Request) -> bool {
    !matches!(request, Request::Watch(_) | Request::Lock { .. } | Request::Steps(_))
}
