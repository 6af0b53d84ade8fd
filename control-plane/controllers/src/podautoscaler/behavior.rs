//! Stabilizes a recommendation and limits the rate of scaling, by `spec.behavior` and the recent history.
//!
//! Upstream: `normalizeDesiredReplicas` and `normalizeDesiredReplicasWithBehaviors` of `pkg/controller/podautoscaler`.

use std::collections::VecDeque;
use std::time::Duration;

use skiff_kube::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior};
use tokio::time::Instant;

/// The longest window or period that the API allows.
const MAX_WINDOW: Duration = Duration::from_secs(3600);
/// Entries of each history; an HPA that is reconciled very often loses its oldest early.
const MAX_HISTORY: usize = 1024;
/// Without a behavior, a target may grow to twice its replicas at once, or to this if that is more.
const SCALE_UP_LIMIT_MINIMUM: i32 = 4;

/// `spec.behavior` with its defaults, which an HPA that was stored before the API server set them lacks.
#[derive(Debug, Clone)]
pub(super) struct Behavior {
    scale_up: Rules,
    scale_down: Rules,
}

/// The rules for one direction.
#[derive(Debug, Clone)]
struct Rules {
    stabilization_window: Duration,
    select_policy: SelectPolicy,
    policies: Vec<Policy>,
}

/// Which of several policies applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SelectPolicy {
    /// The one that allows the largest change.
    Max,
    /// The one that allows the smallest change.
    Min,
    /// No scaling in this direction.
    Disabled,
}

#[derive(Debug, Clone, Copy)]
struct Policy {
    unit: Unit,
    value: i32,
    period: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Pods,
    Percent,
}

fn seconds(seconds: i32) -> Duration {
    Duration::from_secs(seconds.try_into().unwrap_or(0))
}

impl Policy {
    const DEFAULT_PODS: Policy = Policy { unit: Unit::Pods, value: 4, period: Duration::from_secs(15) };
    const DEFAULT_PERCENT: Policy =
        Policy { unit: Unit::Percent, value: 100, period: Duration::from_secs(15) };

    fn new(policy: &HPAScalingPolicy) -> Policy {
        let unit = if policy.type_ == "Percent" { Unit::Percent } else { Unit::Pods };
        Policy { unit, value: policy.value, period: seconds(policy.period_seconds) }
    }
}

impl Rules {
    fn new(rules: Option<&HPAScalingRules>, default_window: Duration, default_policies: &[Policy]) -> Rules {
        let rules = rules.cloned().unwrap_or_default();
        Rules {
            stabilization_window: rules.stabilization_window_seconds.map_or(default_window, seconds),
            select_policy: match rules.select_policy.as_deref() {
                Some("Min") => SelectPolicy::Min,
                Some("Disabled") => SelectPolicy::Disabled,
                _ => SelectPolicy::Max,
            },
            policies: match &rules.policies {
                Some(policies) => policies.iter().map(Policy::new).collect(),
                None => default_policies.to_vec(),
            },
        }
    }
}

/// The recent recommendations and scale events of an HPA.
#[derive(Debug, Default)]
pub(super) struct History {
    recommendations: VecDeque<(Instant, i32)>,
    /// The change in replicas of each; negative for a scale-down.
    scale_events: VecDeque<(Instant, i32)>,
}

fn record(list: &mut VecDeque<(Instant, i32)>, now: Instant, value: i32) {
    list.retain(|(time, _)| now.duration_since(*time) <= MAX_WINDOW);
    if list.len() >= MAX_HISTORY {
        list.pop_front();
    }
    list.push_back((now, value));
}

fn since(list: &VecDeque<(Instant, i32)>, window: Duration, now: Instant) -> impl Iterator<Item = i32> {
    list.iter().filter(move |(time, _)| now.duration_since(*time) < window).map(|(_, value)| *value)
}

impl History {
    /// Records the current replicas as the first recommendation, so that a scale-down waits for a whole window.
    pub(super) fn record_initial(&mut self, current: i32, now: Instant) {
        if self.recommendations.is_empty() {
            record(&mut self.recommendations, now, current);
        }
    }

    pub(super) fn record_scale_event(&mut self, change: i32, now: Instant) {
        record(&mut self.scale_events, now, change);
    }

    /// The replicas at the start of a period that ends now.
    fn period_start_replicas(&self, current: i32, period: Duration, now: Instant) -> i32 {
        since(&self.scale_events, period, now).fold(current, i32::saturating_sub)
    }
}

/// The reason and the message of a condition.
pub(super) type Explanation = (&'static str, &'static str);

/// A recommendation after stabilization and limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) replicas: i32,
    /// For the condition AbleToScale.
    pub(super) stabilization: Explanation,
    /// For the condition ScalingLimited.
    pub(super) is_limited: bool,
    pub(super) limit: Explanation,
}

const READY: Explanation = ("ReadyForNewScale", "recommended size matches current size");
const SCALE_UP_STABILIZED: Explanation = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const SCALE_DOWN_STABILIZED: Explanation = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const WITHIN_RANGE: Explanation = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_MANY: Explanation =
    ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: Explanation =
    ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const SCALE_UP_LIMIT: Explanation =
    ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const SCALE_DOWN_LIMIT: Explanation =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");

/// Stabilizes and limits a recommendation, and adds it to the history. `downscale_window` is for an HPA without a
/// behavior.
pub(super) fn normalize(
    history: &mut History,
    behavior: Option<&Behavior>,
    downscale_window: Duration,
    (min, max): (i32, i32),
    current: i32,
    recommended: i32,
    now: Instant,
) -> Decision {
    let stabilized = stabilize(history, behavior, downscale_window, current, recommended, now);
    let stabilization = match behavior {
        _ if stabilized == recommended => READY,
        Some(_) if recommended >= current => SCALE_UP_STABILIZED,
        _ => SCALE_DOWN_STABILIZED,
    };
    let (lowest, highest) = match behavior {
        Some(behavior) => behavior.rate_limits(history, current, now),
        None => (i32::MIN, current.saturating_mul(2).max(SCALE_UP_LIMIT_MINIMUM)),
    };
    // With a behavior, only the limits in the direction of the change apply.
    let (may_shrink, may_grow) =
        (behavior.is_none() || stabilized < current, behavior.is_none() || stabilized > current);
    let (replicas, limit) = if may_shrink && stabilized < min.max(lowest) {
        (min.max(lowest), if lowest > min { SCALE_DOWN_LIMIT } else { TOO_FEW })
    } else if may_grow && stabilized > max.min(highest) {
        (max.min(highest), if highest < max { SCALE_UP_LIMIT } else { TOO_MANY })
    } else {
        (stabilized, WITHIN_RANGE)
    };
    Decision { replicas, stabilization, is_limited: replicas != stabilized, limit }
}

/// The recommendation, held back by the others within the stabilization windows.
fn stabilize(
    history: &mut History,
    behavior: Option<&Behavior>,
    downscale_window: Duration,
    current: i32,
    recommended: i32,
    now: Instant,
) -> i32 {
    let highest = |window| since(&history.recommendations, window, now).fold(recommended, i32::max);
    let stabilized = match behavior {
        None => highest(downscale_window),
        Some(behavior) => {
            let up = behavior.scale_up.stabilization_window;
            let lowest = since(&history.recommendations, up, now).fold(recommended, i32::min);
            current.clamp(lowest, highest(behavior.scale_down.stabilization_window))
        }
    };
    record(&mut history.recommendations, now, recommended);
    stabilized
}

impl Behavior {
    pub(super) fn new(behavior: &HorizontalPodAutoscalerBehavior, downscale_window: Duration) -> Behavior {
        let (pods, percent) = (Policy::DEFAULT_PODS, Policy::DEFAULT_PERCENT);
        Behavior {
            scale_up: Rules::new(behavior.scale_up.as_ref(), Duration::ZERO, &[pods, percent]),
            scale_down: Rules::new(behavior.scale_down.as_ref(), downscale_window, &[percent]),
        }
    }

    /// The lowest and the highest replica count that the policies allow now.
    fn rate_limits(&self, history: &History, current: i32, now: Instant) -> (i32, i32) {
        let before = |policy: &Policy| history.period_start_replicas(current, policy.period, now);
        let floors = self.scale_down.policies.iter().map(|policy| {
            let before = before(policy);
            match policy.unit {
                Unit::Pods => before.saturating_sub(policy.value),
                Unit::Percent => (f64::from(before) * (1.0 - f64::from(policy.value) / 100.0)) as i32,
            }
        });
        let ceilings = self.scale_up.policies.iter().map(|policy| {
            let before = before(policy);
            match policy.unit {
                Unit::Pods => before.saturating_add(policy.value),
                // Rounded up, or a small target would never grow.
                Unit::Percent => (f64::from(before) * (1.0 + f64::from(policy.value) / 100.0)).ceil() as i32,
            }
        });
        let lowest = match self.scale_down.select_policy {
            SelectPolicy::Max => floors.min(),
            SelectPolicy::Min => floors.max(),
            SelectPolicy::Disabled => None,
        };
        let highest = match self.scale_up.select_policy {
            SelectPolicy::Max => ceilings.max(),
            SelectPolicy::Min => ceilings.min(),
            SelectPolicy::Disabled => None,
        };
        // Earlier scale events use up the allowance, but are never undone.
        (lowest.unwrap_or(current).min(current), highest.unwrap_or(current).max(current))
    }
}

#[cfg(test)]
mod tests;
