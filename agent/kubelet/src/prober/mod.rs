//! Runs the probes of a container. Upstream: `pkg/kubelet/prober`.

pub(crate) mod action;
mod cause;
mod http;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skiff_kube::core::{ObjectReference, Probe};
use tokio::time::{Instant, sleep_until};

use action::{Outcome, Target};

use crate::context::Context;
use crate::job::Job;
use crate::state::PodHandle;

/// A container that is not ready or started yet is asked once more this long after its initial delay, without
/// a failure counting, so that it need not wait for a whole period.
const EARLY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Startup,
    Liveness,
    Readiness,
}

/// What the probes of a container have found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) started: bool,
    pub(crate) ready: bool,
    /// The probe for which the container is to be killed.
    pub(crate) failed: Option<Kind>,
}

/// The probes of one running container. They end when it is dropped.
pub(crate) struct Prober {
    shared: Arc<Shared>,
    job: Job<()>,
}

struct Shared {
    context: Arc<Context>,
    handle: Arc<PodHandle>,
    target: Target,
    reference: ObjectReference,
    /// When the container started.
    since: Instant,
    health: Mutex<Health>,
    /// Its pod ends, and only readiness still matters.
    is_terminating: AtomicBool,
}

impl Prober {
    /// Starts from what is known of a container that has run for `age`.
    pub(crate) fn start(
        context: Arc<Context>,
        handle: Arc<PodHandle>,
        target: Target,
        reference: ObjectReference,
        age: Duration,
        known: Health,
    ) -> Prober {
        let spec = &target.container;
        let started = known.started || spec.startup_probe.is_none();
        let health = Mutex::new(Health {
            started,
            ready: started && (known.ready || spec.readiness_probe.is_none()),
            failed: None,
        });
        let since = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
        let shared = Arc::new(Shared {
            context,
            handle,
            target,
            reference,
            since,
            health,
            is_terminating: false.into(),
        });
        let probes = shared.clone();
        let job = Job::spawn(&shared.handle.notify, async move {
            if !started {
                Box::pin(probes.run(Kind::Startup)).await;
            }
            if probes.health.lock().started {
                tokio::join!(Box::pin(probes.run(Kind::Liveness)), Box::pin(probes.run(Kind::Readiness)));
            }
        });
        Prober { shared, job }
    }

    pub(crate) fn stop_liveness_and_startup(&self) {
        self.shared.is_terminating.store(true, Ordering::Relaxed);
    }

    pub(crate) fn health(&self) -> Health {
        // Passes a panic on.
        self.job.take();
        *self.shared.health.lock()
    }
}

fn seconds(value: Option<i32>, default: u32) -> Duration {
    Duration::from_secs(count(value, default).into())
}

fn count(value: Option<i32>, default: u32) -> u32 {
    value.filter(|value| *value > 0).map_or(default, i32::unsigned_abs)
}

/// The first moment from `now` on that is a whole number of periods after `first`.
fn next_tick(first: Instant, period: Duration, now: Instant) -> Instant {
    let periods = now.saturating_duration_since(first).as_nanos().div_ceil(period.as_nanos());
    first + period * u32::try_from(periods).unwrap_or(0)
}

/// Results in a row.
#[derive(Default)]
struct Streak {
    success: bool,
    length: u32,
}

impl Streak {
    /// Adds one; says whether the streak has reached the probe's threshold.
    fn add(&mut self, probe: &Probe, success: bool) -> bool {
        *self = Streak {
            success,
            length: if success == self.success { self.length.saturating_add(1) } else { 1 },
        };
        self.length
            >= if success { count(probe.success_threshold, 1) } else { count(probe.failure_threshold, 3) }
    }
}

impl Shared {
    /// Until the probe has nothing more to say.
    async fn run(&self, kind: Kind) {
        let spec = &self.target.container;
        let probe = match kind {
            Kind::Startup => &spec.startup_probe,
            Kind::Liveness => &spec.liveness_probe,
            Kind::Readiness => &spec.readiness_probe,
        };
        let Some(probe) = probe else { return };
        let (delay, period) = (seconds(probe.initial_delay_seconds, 0), seconds(probe.period_seconds, 10));
        let first = (self.since + delay).max(Instant::now());
        // Upstream's probes tick from the pod's start, so none that can kill runs in a container's first period.
        let mut next = if kind == Kind::Readiness { first } else { first.max(self.since + period) };
        // After a restart of the kubelet, the probes of all containers would otherwise run at the same moments.
        if kind == Kind::Liveness || self.health.lock().ready {
            next = next.max(next_tick(self.since + delay, period, Instant::now()));
        }
        let mut early =
            (kind != Kind::Liveness && !self.health.lock().ready && period > EARLY).then_some(first + EARLY);
        let mut streak = Streak::default();
        loop {
            let extra = early.take_if(|early| *early < next);
            sleep_until(extra.unwrap_or(next)).await;
            if extra.is_none() {
                next = (next + period).max(Instant::now());
            }
            if kind != Kind::Readiness && self.is_terminating.load(Ordering::Relaxed) {
                return;
            }
            let outcome =
                action::probe(&self.context, &self.target, probe, seconds(probe.timeout_seconds, 1)).await;
            if extra.is_some() && !matches!(outcome, Outcome::Success | Outcome::Warning(_)) {
                continue;
            }
            let Some(success) = self.report(kind, outcome) else { continue };
            if streak.add(probe, success) {
                early = early.filter(|_| !success);
                if self.conclude(kind, success) {
                    return;
                }
            }
        }
    }

    /// Records an outcome; `None` for one that says nothing of the container.
    fn report(&self, kind: Kind, outcome: Outcome) -> Option<bool> {
        let warn = |reason, message| self.context.recorder.warning(&self.reference, reason, message);
        let (result, success) = match outcome {
            Outcome::Success => ("successful", Some(true)),
            Outcome::Warning(output) => {
                warn("ProbeWarning", format!("{kind:?} probe warning: {output}"));
                ("successful", Some(true))
            }
            Outcome::Failure(output) => {
                warn("Unhealthy", format!("{kind:?} probe failed: {output}"));
                ("failed", Some(false))
            }
            Outcome::Unknown(error) => {
                warn("Unhealthy", format!("{kind:?} probe errored and resulted in unknown state: {error}"));
                ("unknown", None)
            }
        };
        self.context.metrics.probes.with_label_values(&self.labels(&format!("{kind:?}"), result)).inc();
        success
    }

    /// Takes a result that has reached its threshold; says whether the probe is done.
    fn conclude(&self, kind: Kind, success: bool) -> bool {
        let mut health = self.health.lock();
        let before = *health;
        match (kind, success) {
            (Kind::Readiness, ready) => health.ready = ready,
            (Kind::Startup, true) => {
                (health.started, health.ready) = (true, self.target.container.readiness_probe.is_none())
            }
            (Kind::Liveness, true) => {}
            (_, false) => health.failed = Some(kind),
        }
        if *health != before {
            self.handle.wake();
        }
        kind == Kind::Startup || (kind == Kind::Liveness && !success)
    }

    fn labels<'a>(&'a self, kind: &'a str, result: &'a str) -> [&'a str; 6] {
        let PodHandle { key, uid, .. } = &*self.handle;
        [kind, result, &self.target.container.name, &key.name, &key.namespace, uid]
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for kind in ["Startup", "Liveness", "Readiness"] {
            for result in ["successful", "failed", "unknown"] {
                let _ = self.context.metrics.probes.remove_label_values(&self.labels(kind, result));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_results_in_a_row_reach_a_threshold() {
        let probe = Probe { success_threshold: Some(2), ..Probe::default() };
        let mut streak = Streak::default();
        let reached =
            [false, false, true, false, false, false, true, true].map(|success| streak.add(&probe, success));
        assert_eq!(reached, [false, false, false, false, false, true, false, true]);
    }

    #[test]
    fn a_probe_that_resumes_keeps_the_rhythm_of_its_container() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let ticks = [0, 3, 27, 130].map(|first| next_tick(at(first), Duration::from_secs(10), at(100)));
        assert_eq!(ticks, [100, 103, 107, 130].map(at));
    }
}
