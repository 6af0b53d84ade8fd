//! The settings of a leader election.
//!
//! Upstream: `LeaderElectionConfiguration`, set by the flags `--leader-elect*`.

use std::time::Duration;

use crate::ObjectKey;

/// The longest lease duration, of this candidate and of another holder.
pub(super) const MAX_LEASE_DURATION: Duration = Duration::from_secs(3600);

/// The settings of a [`LeaderElector`](super::LeaderElector).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderElectionConfig {
    /// Without an election, every candidate leads.
    pub leader_elect: bool,
    /// The Lease.
    pub lease: ObjectKey,
    /// How long the others wait after the last renewal that they saw. It is rounded up to seconds.
    pub lease_duration: Duration,
    /// How long the leader works on after the start of its last successful renewal.
    pub renew_deadline: Duration,
    /// The interval between renewals.
    pub retry_period: Duration,
}

/// Why the durations of a [`LeaderElectionConfig`] do not fit together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTiming {
    /// Two candidates could lead at once.
    #[error("the lease duration must be greater than the renew deadline, and at most 1h")]
    LeaseDuration,
    /// The leader would stop between two renewals.
    #[error("the renew deadline must be greater than 1.2 times the retry period")]
    RenewDeadline,
    /// The leader would renew without a pause.
    #[error("the retry period must be greater than zero")]
    RetryPeriod,
}

impl LeaderElectionConfig {
    /// The defaults, for a Lease in `kube-system`. They are upstream's, except for its lease duration of 15 s: that
    /// leaves time for a process to exit, while a [`Term`](super::Term) ends at the renew deadline.
    pub fn new(name: &str) -> LeaderElectionConfig {
        LeaderElectionConfig {
            leader_elect: true,
            lease: ObjectKey::new("kube-system", name),
            lease_duration: Duration::from_secs(12),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
        }
    }

    pub(super) fn lease_seconds(&self) -> i32 {
        self.lease_duration.as_secs_f64().ceil() as i32
    }

    pub(super) fn has_default_timing(&self) -> bool {
        *self == LeaderElectionConfig { lease: self.lease.clone(), ..LeaderElectionConfig::new("") }
    }

    /// Checks the durations, if there is an election.
    pub fn validate(&self) -> Result<(), InvalidTiming> {
        if !self.leader_elect {
            Ok(())
        } else if self.lease_duration <= self.renew_deadline || self.lease_duration > MAX_LEASE_DURATION {
            Err(InvalidTiming::LeaseDuration)
        } else if self.renew_deadline <= self.retry_period.saturating_add(self.retry_period / 5) {
            Err(InvalidTiming::RenewDeadline)
        } else if self.retry_period.is_zero() {
            Err(InvalidTiming::RetryPeriod)
        } else {
            Ok(())
        }
    }
}
