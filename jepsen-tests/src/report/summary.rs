//! The same for programs.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::series::Series;
use super::{Report, words};

pub(super) fn summary(report: &Report<'_>) -> Value {
    let history = report.history;
    let Series { time, counts: [answered, failed, unknown], latency, .. } = Series::of(history);
    let mut kinds: BTreeMap<&str, u64> = BTreeMap::new();
    for operation in &history.operations {
        *kinds.entry(words::kind(&operation.request)).or_default() += 1;
    }
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for fault in &history.faults {
        *faults.entry(&fault.kind).or_default() += 1;
    }
    json!({
        "well": report.is_well(),
        "run": history.run,
        "seconds": time as f64 / 1e9,
        "calls": { "answered": answered, "failed": failed, "unknown": unknown },
        "latency_seconds": latency.map(|[p50, p99]| json!({ "p50": p50.as_secs_f64(), "p99": p99.as_secs_f64() })),
        "operations": kinds,
        "nemeses": faults,
        "outages": crate::failover::outages(history),
        "verdicts": report.verdicts,
        "faults": report.faults,
    })
}
