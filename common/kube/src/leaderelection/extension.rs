//! Spares the disk of a cluster's only server. It extends its lease to half an hour, and then renews its term by
//! reading that the lease is unchanged.
//!
//! Safety does not depend on the server being alone. Another candidate first shortens the lease, and then waits for
//! the usual duration: the holder either reads that and renews by writes again, or its term ends. client-go and
//! earlier releases wait for the extended duration.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use tokio::time::Instant;

use crate::Object;
use crate::clock::JumpDetector;

/// The annotation of an extended lease: the seconds that a candidate may shorten it to.
const SHORT_SECONDS: &str = "skiff.io/short-lease-duration-seconds";
const EXTENDED_SECONDS: i32 = 1800;
/// How often an extended lease is written, and how long one that was shortened is not extended again.
const REWRITE_INTERVAL: Duration = Duration::from_secs(900);

/// The seconds that a lease may be shortened to, if it is extended.
pub(super) fn short_seconds(lease: &Lease) -> Option<i32> {
    lease.spec.as_ref()?.lease_duration_seconds.filter(|seconds| *seconds == EXTENDED_SECONDS)?;
    lease.annotation(SHORT_SECONDS)?.parse().ok().filter(|seconds| *seconds > 0)
}

/// Ends the extension, if any.
pub(super) fn shorten(lease: &mut Lease, seconds: i32) {
    lease.spec.get_or_insert_default().lease_duration_seconds = Some(seconds);
    if let Some(annotations) = &mut lease.metadata.annotations {
        annotations.remove(SHORT_SECONDS);
    }
}

/// The holder's side, for one term.
#[derive(Default)]
pub(super) struct Extension {
    /// The extended lease as it was stored, and when that write began.
    written: Option<(LeaseSpec, Instant)>,
    contended: Option<Instant>,
    clock: JumpDetector,
}

impl Extension {
    /// Sets the duration of a lease that was just read; returns false if it needs no write.
    pub(super) fn prepare(&mut self, lease: &mut Lease, seconds: i32, is_alone: bool) -> bool {
        if self.written.take_if(|(spec, _)| lease.spec.as_ref() != Some(spec)).is_some() {
            self.contended = Some(Instant::now());
        }
        if !is_alone || self.contended.is_some_and(|at| at.elapsed() < REWRITE_INTERVAL) {
            self.written = None;
            shorten(lease, seconds);
            return true;
        }
        // Readers judge `renewTime` by the wall clock.
        self.written.take_if(|(_, at)| self.clock.has_jumped() || at.elapsed() >= REWRITE_INTERVAL);
        lease.spec.get_or_insert_default().lease_duration_seconds = Some(EXTENDED_SECONDS);
        lease
            .metadata
            .annotations
            .get_or_insert_default()
            .insert(SHORT_SECONDS.to_owned(), seconds.to_string());
        self.written.is_none()
    }

    /// Records the result of a write.
    pub(super) fn stored(&mut self, lease: Lease, began: Instant) {
        self.written = short_seconds(&lease).and(lease.spec).map(|spec| (spec, began));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renews every two seconds for ten minutes; returns the number of writes.
    async fn writes(extension: &mut Extension, lease: &mut Lease, is_alone: bool) -> usize {
        let mut writes = 0;
        for _ in 0..300 {
            if extension.prepare(lease, 12, is_alone) {
                extension.stored(lease.clone(), Instant::now());
                writes += 1;
            }
            tokio::time::advance(Duration::from_secs(2)).await;
        }
        writes
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_written_rarely_until_there_is_another_server_or_candidate() {
        let (extension, lease) = (&mut Extension::default(), &mut Lease::default());
        for expected in [1, 1, 0] {
            assert_eq!((writes(extension, lease, true).await, short_seconds(lease)), (expected, Some(12)));
        }
        assert_eq!((writes(extension, lease, false).await, short_seconds(lease)), (300, None));
        assert_eq!(writes(extension, lease, true).await, 1);
        shorten(lease, 12);
        assert_eq!(writes(extension, lease, true).await, 300);
        assert_eq!(lease.spec.as_ref().unwrap().lease_duration_seconds, Some(12));
        assert_eq!(writes(extension, lease, true).await, 151);
    }
}
