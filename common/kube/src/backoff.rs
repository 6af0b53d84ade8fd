//! Exponential back-off. Upstream: `k8s.io/apimachinery/pkg/util/wait`.

use std::time::Duration;

use rand::RngExt;

/// Delays that double up to a limit.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Delays from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, failures: 0 }
    }

    /// The next delay.
    pub fn delay(&mut self) -> Duration {
        let delay = self.first.saturating_mul(1 << self.failures.min(31)).min(self.max);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// The next delay, shortened by up to a half at random, so that many clients do not return at once.
    pub fn jittered(&mut self) -> Duration {
        self.delay().mul_f64(rand::rng().random_range(0.5..=1.0))
    }

    /// The next delay is the first again.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}
