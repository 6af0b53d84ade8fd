//! `usageNanoCores`, from the previous sample of a CPU counter.
//!
//! Upstream: the CPU usage cache of `pkg/kubelet/stats`.

use std::collections::HashMap;

use parking_lot::Mutex;
use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;

use crate::CpuStats;

/// A rate over less time than this is mostly noise: the previous rate stands.
const MIN_WINDOW_NANOS: u128 = 1_000_000_000;

/// Whose counter it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Node,
    Kubelet,
    AllPods,
    /// A sandbox or a container, by the runtime's ID.
    Runtime(String),
}

struct Sample {
    time: Timestamp,
    nanos: u64,
    rate: Option<u64>,
}

/// The last sample of each subject.
#[derive(Default)]
pub(crate) struct Rates(Mutex<HashMap<Subject, Sample>>);

impl Rates {
    /// Records that a counter which began at `start` reads `nanos` at `time`.
    pub(crate) fn sample(&self, subject: Subject, start: Timestamp, time: Timestamp, nanos: u64) -> CpuStats {
        let mut samples = self.0.lock();
        let last = samples.entry(subject).or_insert(Sample { time: start, nanos: 0, rate: None });
        let window = time.duration_since(last.time).as_nanos();
        if window.unsigned_abs() >= MIN_WINDOW_NANOS || last.rate.is_none() {
            // No rate where the counter or the clock went back.
            let rate = nanos.checked_sub(last.nanos).filter(|_| window > 0);
            let rate = rate.and_then(|used| (i128::from(used) * 1_000_000_000 / window).try_into().ok());
            *last = Sample { time, nanos, rate };
        }
        CpuStats { time: Time(time), usage_nano_cores: last.rate, usage_core_nano_seconds: Some(nanos) }
    }

    /// Forgets the sandboxes and containers that are gone.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.0.lock().retain(|subject, _| !matches!(subject, Subject::Runtime(id) if !exists(id)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_spans_the_time_since_the_previous_sample() {
        let rates = Rates::default();
        let at = |millis| Timestamp::from_millisecond(millis).unwrap();
        let rate = |millis, used: u64| {
            rates.sample(Subject::Runtime("c".into()), at(0), at(millis), used * 1_000_000).usage_nano_cores
        };
        assert_eq!(rate(10_000, 1000), Some(100_000_000), "the first counts from the start");
        assert_eq!(rate(10_010, 1010), Some(100_000_000), "too soon for another");
        assert_eq!(rate(12_000, 5000), Some(2_000_000_000));
        assert_eq!(rate(14_000, 10), None, "the counter was reset");
        assert_eq!(rate(15_000, 510), Some(500_000_000));
        assert_eq!(rate(5000, 600), None, "the clock was set back");
        rates.retain(|_| false);
        assert_eq!(rate(20_000, 1000), Some(50_000_000));
    }
}
