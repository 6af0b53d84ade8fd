//! What should be the same on every member, and is not: clocks and versions. The leader
//! asks the others how they are anyway, and tells its log and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metrics::METRICS;
use crate::pb::skiff::raft::v1::MemberStatusReply;

/// The version of this program, as against the version of etcd that it serves.
pub(super) const PROGRAM_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Clocks that differ by more are worth a warning: etcd's limit.
const UNEQUAL_MILLIS: u64 = 1000;

/// What a member has told.
pub(super) struct MemberReport {
    id: u64,
    /// How far its clock is ahead; `None` from a version that does not tell.
    ahead_millis: Option<i64>,
    version: String,
}

impl MemberReport {
    /// Reads a status that was asked for and received at these times of this clock.
    pub(super) fn new(
        id: u64,
        status: &MemberStatusReply,
        sent: Duration,
        received: Duration,
    ) -> MemberReport {
        // Halfway, as far as anybody can tell.
        let then = (sent.as_millis() + received.as_millis()) / 2;
        let ahead = i128::from(status.unix_millis) - then as i128;
        let ahead_millis = (status.unix_millis != 0).then(|| i64::try_from(ahead).unwrap_or(i64::MAX));
        MemberReport { id, ahead_millis, version: status.program_version.clone() }
    }
}

/// What was found, so that each change is told once.
#[derive(Default)]
pub(super) struct SkewMonitor {
    /// Clocks that are off.
    clocks: BTreeMap<u64, i64>,
    /// Versions that are others.
    versions: BTreeMap<u64, String>,
}

impl SkewMonitor {
    /// Takes in what members have told.
    pub(super) fn note(&mut self, reports: impl Iterator<Item = MemberReport>) {
        for MemberReport { id, ahead_millis, version } in reports {
            if let Some(ahead) = ahead_millis {
                METRICS.clock_difference.with_label_values(&[&format!("{id:x}")]).set(ahead as f64 / 1000.0);
                self.clock(id, ahead);
            }
            if !version.is_empty() {
                self.version(id, version);
            }
        }
    }

    fn clock(&mut self, id: u64, ahead_millis: i64) {
        let member = format!("{id:x}");
        let is_off = ahead_millis.unsigned_abs() > UNEQUAL_MILLIS;
        match (is_off, self.clocks.contains_key(&id)) {
            (true, false) => {
                tracing::warn!(
                    member,
                    ahead_ms = ahead_millis,
                    "clock skew detected with a member: synchronize both clocks with NTP; certificates and \
                     tokens depend on them"
                );
                self.clocks.insert(id, ahead_millis);
            }
            (false, true) => {
                tracing::info!(member, "clock skew with a member is resolved");
                self.clocks.remove(&id);
            }
            _ => {}
        }
    }

    fn version(&mut self, id: u64, version: String) {
        let member = format!("{id:x}");
        if version == PROGRAM_VERSION {
            if self.versions.remove(&id).is_some() {
                tracing::info!(member, version, "version skew with a member is resolved");
            }
        } else if self.versions.get(&id) != Some(&version) {
            tracing::warn!(
                member,
                version,
                own = PROGRAM_VERSION,
                "version skew detected with a member; this is expected only during an upgrade"
            );
            self.versions.insert(id, version);
        }
    }

    /// Forgets it all: another member leads, and tells.
    pub(super) fn forget(&mut self) {
        if !self.clocks.is_empty() || !self.versions.is_empty() {
            *self = SkewMonitor::default();
        }
        METRICS.clock_difference.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(unix_millis: u64, version: &str) -> MemberReport {
        let status =
            MemberStatusReply { unix_millis, program_version: version.to_owned(), ..Default::default() };
        MemberReport::new(7, &status, Duration::from_millis(9_000), Duration::from_millis(11_000))
    }

    #[test]
    fn a_slow_answer_is_no_difference() {
        assert_eq!(report(10_000, "").ahead_millis, Some(0));
        assert_eq!(report(9_000, "").ahead_millis, Some(-1000));
        assert_eq!(report(0, "").ahead_millis, None, "an older version does not tell");
    }

    #[test]
    fn what_is_unequal_is_remembered_until_it_is_equal() {
        let mut skew = SkewMonitor::default();
        skew.note([report(70_000, "0.0.1")].into_iter());
        assert_eq!((skew.clocks.get(&7), skew.versions[&7].as_str()), (Some(&60_000), "0.0.1"));
        skew.note([report(0, "")].into_iter());
        assert_eq!(skew.clocks.len(), 1, "what is not told changes nothing");
        skew.note([report(10_900, PROGRAM_VERSION)].into_iter());
        assert!(skew.clocks.is_empty() && skew.versions.is_empty());
    }
}
