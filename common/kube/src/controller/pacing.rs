//! Keeps a controller's write rate within bounds, whatever a spec asks for, and keeps its own writes from cutting
//! its back-off short.
//!
//! Upstream: the client's QPS limit and the rate-limited workqueue. Here a reconcile is never blocked halfway: its
//! writes are charged when it ends, and the next one waits for the debt. So a large object holds no worker.
//!
//! Growth is progress, and by default is not charged to its object. Replacing dependents that failed or were deleted is.

use std::collections::{HashMap, HashSet};
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use crate::ObjectKey;

/// Writes on behalf of one object: 50 a second after the first 1,000.
const PER_OBJECT: Rate = Rate { interval: Duration::from_millis(20), burst: 1_000 };
/// Writes of one controller: 500 a second after the first 5,000.
const PER_CONTROLLER: Rate = Rate { interval: Duration::from_millis(2), burst: 5_000 };
/// After a reconcile, its key collects events for this long for each object that it read, up to the maximum. Upstream:
/// `--endpointslice-updates-batch-period`, which is fixed.
const BATCH_PER_OBJECT: Duration = Duration::from_micros(50);
const MAX_BATCH_PERIOD: Duration = Duration::from_secs(1);
/// The reads that do not count: of any reconcile, and for each of its writes.
const FREE_READS: usize = 200;
const FREE_READS_PER_WRITE: usize = 50;
/// How often buckets that are full again are dropped.
const PRUNE_PERIOD: Duration = Duration::from_secs(60);

/// A user's limit on a controller's writes; what is set replaces the defaults for a controller and for an object.
/// Upstream: `--kube-api-qps` and `--kube-api-burst`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateLimit {
    /// Writes a second.
    pub qps: Option<NonZeroU32>,
    /// Writes at once.
    pub burst: Option<u32>,
}

impl RateLimit {
    fn or(self, default: Rate) -> Rate {
        Rate {
            interval: self.qps.map_or(default.interval, |qps| Duration::from_secs(1) / qps.get()),
            burst: self.burst.unwrap_or(default.burst),
        }
    }
}

struct Rate {
    interval: Duration,
    burst: u32,
}

/// A token bucket that may go into debt, as the time when it is full again.
#[derive(Clone, Copy)]
struct Bucket(Instant);

impl Bucket {
    fn charge(&mut self, rate: &Rate, writes: u32, now: Instant) {
        self.0 = self.0.max(now) + rate.interval * writes;
    }

    /// When its debt is paid; `None` without any.
    fn blocked_until(self, rate: &Rate, now: Instant) -> Option<Instant> {
        let debt = self.0.saturating_duration_since(now).checked_sub(rate.interval * rate.burst)?;
        (!debt.is_zero()).then(|| now + debt)
    }
}

/// The writes of one reconcile.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// Refused ones included.
    pub(super) attempts: u32,
    /// The revisions of those that succeeded.
    pub(super) revisions: HashSet<i64>,
    /// From how many dependents to how many they took the object.
    pub(super) growth: Range<usize>,
    /// The objects that it read to decide on them.
    pub(super) scanned: usize,
}

impl Writes {
    fn batch_period(&self) -> Duration {
        let reads = self.scanned.saturating_sub(FREE_READS + FREE_READS_PER_WRITE * self.revisions.len());
        (BATCH_PER_OBJECT * u32::try_from(reads).unwrap_or(u32::MAX)).min(MAX_BATCH_PERIOD)
    }
}

/// Decides when a controller may reconcile, and which changes requeue a key.
pub(super) struct Pacing {
    per_controller: Rate,
    per_object: Rate,
    controller: Bucket,
    objects: HashMap<ObjectKey, Bucket>,
    /// The most dependents that each of `objects` has had; `None` under a user's limit, which counts every write.
    peaks: Option<HashMap<ObjectKey, usize>>,
    /// Until when keys collect events.
    batching: HashMap<ObjectKey, Instant>,
    pruned: Instant,
    /// The revisions of the changes that came for keys while they are reconciled.
    running: HashMap<ObjectKey, HashSet<i64>>,
    /// What the last reconcile wrote, of keys that are backing off.
    failed: HashMap<ObjectKey, HashSet<i64>>,
}

impl Pacing {
    pub(super) fn new(limit: RateLimit, now: Instant) -> Pacing {
        Pacing {
            per_controller: limit.or(PER_CONTROLLER),
            per_object: limit.or(PER_OBJECT),
            controller: Bucket(now),
            objects: HashMap::new(),
            peaks: (limit == RateLimit::default()).then(HashMap::new),
            batching: HashMap::new(),
            pruned: now,
            running: HashMap::new(),
            failed: HashMap::new(),
        }
    }

    /// Until when the controller must start no reconcile.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        self.controller.blocked_until(&self.per_controller, now)
    }

    /// Starts the reconcile of a key.
    ///
    /// # Errors
    /// The time until which it is throttled.
    pub(super) fn start(&mut self, key: &ObjectKey, now: Instant) -> Result<(), Instant> {
        if let Some(until) =
            self.objects.get(key).and_then(|bucket| bucket.blocked_until(&self.per_object, now))
        {
            return Err(until);
        }
        if let Some(until) = self.batching.get(key).filter(|until| **until > now) {
            return Err(*until);
        }
        self.running.insert(key.clone(), HashSet::new());
        Ok(())
    }

    /// Notes a change that concerns a key; returns whether to queue it now.
    pub(super) fn changed(&mut self, key: &ObjectKey, revision: i64) -> bool {
        if self.failed.get(key).is_some_and(|own| own.contains(&revision)) {
            return false;
        }
        self.running.get_mut(key).map(|seen| seen.insert(revision)).is_none()
    }

    /// By how much growth exceeds the object's peak, which it raises.
    fn progress(&mut self, key: &ObjectKey, growth: &Range<usize>) -> u32 {
        let Some(peaks) = self.peaks.as_mut().filter(|_| growth.start < growth.end) else { return 0 };
        let peak = peaks.entry(key.clone()).or_default();
        let progress = growth.end.saturating_sub(growth.start.max(*peak));
        *peak = growth.end.max(*peak);
        u32::try_from(progress).unwrap_or(u32::MAX)
    }

    /// Ends the reconcile of a key; returns whether a change during it queues the key again.
    pub(super) fn finish(&mut self, key: &ObjectKey, writes: Writes, failed: bool, now: Instant) -> bool {
        if now.duration_since(self.pruned) >= PRUNE_PERIOD {
            self.objects.retain(|_, bucket| bucket.0 > now);
            if let Some(peaks) = &mut self.peaks {
                peaks.retain(|key, _| self.objects.contains_key(key));
            }
            self.batching.retain(|_, until| *until > now);
            self.pruned = now;
        }
        let period = writes.batch_period();
        if !period.is_zero() {
            self.batching.insert(key.clone(), now + period);
        }
        if writes.attempts > 0 {
            self.controller.charge(&self.per_controller, writes.attempts, now);
            let charged = writes.attempts.saturating_sub(self.progress(key, &writes.growth));
            self.objects.entry(key.clone()).or_insert(Bucket(now)).charge(&self.per_object, charged, now);
        }
        let seen = self.running.remove(key).unwrap_or_default();
        if !failed {
            self.failed.remove(key);
            return !seen.is_empty();
        }
        let by_others = !seen.is_subset(&writes.revisions);
        self.failed.insert(key.clone(), writes.revisions);
        by_others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(attempts: u32, revisions: &[i64]) -> Writes {
        Writes { attempts, revisions: revisions.iter().copied().collect(), ..Writes::default() }
    }

    #[test]
    fn growth_is_not_throttled_but_replacement_is() {
        let (key, now) = (ObjectKey::new("a", "b"), Instant::now());
        let is_throttled = |limit: RateLimit, surviving: usize| {
            let mut pacing = Pacing::new(limit, now);
            for before in (0..6).map(|round| round * surviving) {
                pacing.finish(&key, Writes { growth: before..before + 500, ..writes(501, &[]) }, false, now);
            }
            pacing.start(&key, now).is_err()
        };
        assert!(!is_throttled(RateLimit::default(), 500));
        assert!(is_throttled(RateLimit::default(), 0));
        assert!(is_throttled(RateLimit { qps: NonZeroU32::new(20), burst: None }, 500));
    }

    #[test]
    fn events_are_batched_after_many_reads_for_few_writes() {
        let (key, now) = (ObjectKey::new("a", "b"), Instant::now());
        for (scanned, written, millis) in
            [(200, 0_i64, 0), (2_250, 1, 100), (10_000, 500, 0), (150_000, 1, 1_000)]
        {
            let mut pacing = Pacing::new(RateLimit::default(), now);
            let revisions: HashSet<i64> = (0..written).collect();
            pacing.finish(&key, Writes { scanned, revisions, ..Writes::default() }, false, now);
            let until = pacing.start(&key, now).err().unwrap_or(now);
            assert_eq!(until - now, Duration::from_millis(millis));
            assert_eq!(
                (pacing.start(&ObjectKey::new("a", "c"), now), pacing.start(&key, until)),
                (Ok(()), Ok(()))
            );
        }
    }

    #[test]
    fn an_insatiable_object_gets_its_rate_and_delays_no_other() {
        let (huge, small) = (ObjectKey::new("a", "huge"), ObjectKey::new("a", "small"));
        let began = Instant::now();
        let (mut pacing, mut now, mut written) = (Pacing::new(RateLimit::default(), began), began, 0);
        while now < began + Duration::from_secs(600) {
            match pacing.start(&huge, now) {
                Ok(()) => {
                    pacing.finish(&huge, writes(500, &[]), false, now);
                    written += 500;
                }
                Err(until) => now = until,
            }
            assert_eq!((pacing.paused_until(now), pacing.start(&small, now)), (None, Ok(())));
        }
        assert_eq!(written, 1_000 + 600 * 50);
    }

    #[test]
    fn many_objects_together_get_the_rate_of_the_controller() {
        let now = Instant::now();
        let mut pacing = Pacing::new(RateLimit::default(), now);
        for name in 0..12 {
            pacing.finish(&ObjectKey::new("a", &name.to_string()), writes(500, &[]), false, now);
        }
        assert_eq!(pacing.paused_until(now), Some(now + Duration::from_secs(2)));
    }

    #[test]
    fn a_users_limit_replaces_both_defaults() {
        let (key, now) = (ObjectKey::new("a", "b"), Instant::now());
        let mut pacing = Pacing::new(RateLimit { qps: NonZeroU32::new(1_000), burst: Some(8_000) }, now);
        pacing.finish(&key, writes(8_000, &[]), false, now);
        assert_eq!((pacing.paused_until(now), pacing.start(&key, now)), (None, Ok(())));
        pacing.finish(&key, writes(3_000, &[]), false, now);
        let until = now + Duration::from_secs(3);
        assert_eq!((pacing.paused_until(now), pacing.start(&key, now)), (Some(until), Err(until)));
    }

    #[test]
    fn only_the_changes_of_others_end_a_back_off() {
        let (key, now) = (ObjectKey::new("a", "b"), Instant::now());
        let mut pacing = Pacing::new(RateLimit::default(), now);
        let mut reconcile = |during: i64, own: &[i64], failed| {
            pacing.start(&key, now).unwrap();
            assert!(!pacing.changed(&key, during), "one worker at a time has a key");
            let again = pacing.finish(&key, writes(1, own), failed, now);
            (again, pacing.changed(&key, own[0]), pacing.changed(&key, 99))
        };
        assert_eq!(reconcile(1, &[2, 1], true), (false, false, true));
        assert_eq!(reconcile(3, &[4], true), (true, false, true));
        assert_eq!(reconcile(5, &[6, 5], false), (true, true, true));
    }
}
