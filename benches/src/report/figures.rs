//! The figures of one operation.

use std::time::Duration;

use hdrhistogram::Counter;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::load::Series;

/// Points of the distribution: steps halve towards the slowest answer.
const TICKS_PER_HALF: u32 = 5;

/// How the answers to one operation came.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Figures {
    /// What was asked for.
    pub operation: String,
    /// Requests that succeeded, without those of the warm-up.
    pub requests: u64,
    /// Requests that failed.
    pub errors: u64,
    /// Keys in the answers.
    pub keys: u64,
    /// Requests that succeeded in a second.
    pub per_second: f64,
    /// From when a request was due to its answer, in microseconds.
    pub latency_us: Latency,
    /// The part of all answers that had come after so many microseconds.
    pub distribution: Vec<(f64, f64)>,
    /// The same latencies in the order of time.
    pub over_time: Vec<Moment>,
}

/// Latencies, in microseconds.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Latency {
    pub mean: f64,
    pub min: f64,
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p99_9: f64,
    pub max: f64,
}

/// What was due in a short time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Moment {
    /// Seconds after the warm-up.
    pub second: f64,
    /// Requests a second.
    pub per_second: f64,
    /// Their latencies, in microseconds.
    pub latency_us: Latency,
}

impl Latency {
    fn new<T: Counter>(latencies: &Histogram<T>) -> Self {
        let at = |quantile| micros(latencies.value_at_quantile(quantile));
        Latency {
            mean: latencies.mean() / 1e3,
            min: micros(latencies.min()),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p99_9: at(0.999),
            max: micros(latencies.max()),
        }
    }
}

fn micros(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e3
}

/// So many in a time; 0 in none.
fn per_second(count: u64, time: Duration) -> f64 {
    if time.is_zero() { 0.0 } else { count as f64 / time.as_secs_f64() }
}

impl Figures {
    pub(crate) fn new(operation: &str, series: &Series) -> Self {
        let latencies = &series.latencies;
        let distribution = match latencies.is_empty() {
            true => Vec::new(),
            false => latencies
                .iter_quantiles(TICKS_PER_HALF)
                .map(|point| (micros(point.value_iterated_to()), point.quantile()))
                .collect(),
        };
        let width = series.timeline.width();
        let moment = |(at, slot): (Duration, &Histogram<u32>)| Moment {
            second: at.as_secs_f64(),
            per_second: per_second(slot.len(), width),
            latency_us: Latency::new(slot),
        };
        Figures {
            operation: operation.to_owned(),
            requests: latencies.len(),
            errors: series.errors,
            keys: series.keys,
            per_second: per_second(latencies.len(), series.last),
            latency_us: Latency::new(latencies),
            distribution,
            over_time: series.timeline.slots().filter(|(_, slot)| !slot.is_empty()).map(moment).collect(),
        }
    }
}
