//! How fast a number of pods may change, and how far: after what was proposed and done lately.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;

/// For how long fewer pods must be proposed before there are fewer.
const PATIENCE: Duration = Duration::from_secs(300);
/// The longest time that anybody may look back.
const LONGEST: Duration = Duration::from_secs(3600);
/// What is remembered of it, at most: whoever changes his mind all the time gets less of it.
const REMEMBERED: usize = 1024;
/// Who has less than a half of this may grow to it at once.
const SMALL: i32 = 4;

/// What users say about changes.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Behavior {
    pub(super) scale_up: Rules,
    pub(super) scale_down: Rules,
}

/// The same in one direction.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rules {
    stabilization_window_seconds: Option<u32>,
    select_policy: Select,
    policies: Vec<Policy>,
    /// An amount.
    pub(super) tolerance: Option<String>,
}

/// Which of several policies counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
enum Select {
    /// That which allows most.
    Max,
    /// That which allows least.
    Min,
    /// None: nothing changes in this direction.
    Disabled,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Policy {
    r#type: Unit,
    value: i32,
    period_seconds: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
enum Unit {
    Pods,
    Percent,
}

/// What was proposed and done lately.
#[derive(Debug, Default)]
pub(super) struct Memory {
    proposed: VecDeque<(Instant, i32)>,
    /// By how many pods there were more.
    changed: VecDeque<(Instant, i32)>,
}

fn remember(list: &mut VecDeque<(Instant, i32)>, now: Instant, value: i32) {
    list.retain(|(time, _)| now.duration_since(*time) <= LONGEST);
    if list.len() >= REMEMBERED {
        list.pop_front();
    }
    list.push_back((now, value));
}

fn since(list: &VecDeque<(Instant, i32)>, window: Duration, now: Instant) -> impl Iterator<Item = i32> {
    list.iter().filter(move |(time, _)| now.duration_since(*time) < window).map(|(_, value)| *value)
}

impl Memory {
    /// Begins with what there is, so that nothing is taken away before its time.
    pub(super) fn begin(&mut self, current: i32, now: Instant) {
        if self.proposed.is_empty() {
            remember(&mut self.proposed, now, current);
        }
    }

    /// Notes that there are to be more pods, or fewer.
    pub(super) fn changed(&mut self, by: i32, now: Instant) {
        remember(&mut self.changed, now, by);
    }

    /// How many pods there were at the beginning of a period.
    fn before(&self, current: i32, period_seconds: u32, now: Instant) -> i32 {
        let period = Duration::from_secs(period_seconds.into());
        since(&self.changed, period, now).fold(current, i32::saturating_sub)
    }
}

/// A word for programs and a sentence for users.
pub(super) type Told = (&'static str, &'static str);

/// What becomes of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) replicas: i32,
    /// Whether it waits for others like it.
    pub(super) steady: Told,
    /// Whether it goes too far, or too fast.
    pub(super) is_limited: bool,
    pub(super) limit: Told,
}

const READY: Told = ("ReadyForNewScale", "recommended size matches current size");
const GROWS_LATER: Told = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const SHRINKS_LATER: Told = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const WITHIN: Told = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_MANY: Told =
    ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: Told = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const TOO_FAST_UP: Told =
    ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const TOO_FAST_DOWN: Told =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");

/// Decides on a proposal, between `least` and `most` pods, and remembers it.
pub(super) fn decide(
    memory: &mut Memory,
    behavior: Option<&Behavior>,
    (least, most): (i32, i32),
    current: i32,
    proposed: i32,
    now: Instant,
) -> Decision {
    let wanted = steadied(memory, behavior, current, proposed, now);
    let steady = match behavior {
        _ if wanted == proposed => READY,
        Some(_) if proposed >= current => GROWS_LATER,
        _ => SHRINKS_LATER,
    };
    let (lowest, highest) = match behavior {
        Some(behavior) => behavior.reach(memory, current, now),
        None => (i32::MIN, current.saturating_mul(2).max(SMALL)),
    };
    // Who says how fast it may change is only told of that in the direction in which it does.
    let (may_shrink, may_grow) =
        (behavior.is_none() || wanted < current, behavior.is_none() || wanted > current);
    let (replicas, limit) = if may_shrink && wanted < least.max(lowest) {
        (least.max(lowest), if lowest > least { TOO_FAST_DOWN } else { TOO_FEW })
    } else if may_grow && wanted > most.min(highest) {
        (most.min(highest), if highest < most { TOO_FAST_UP } else { TOO_MANY })
    } else {
        (wanted, WITHIN)
    };
    Decision { replicas, steady, is_limited: replicas != wanted, limit }
}

/// A number that was proposed for long enough.
fn steadied(
    memory: &mut Memory,
    behavior: Option<&Behavior>,
    current: i32,
    proposed: i32,
    now: Instant,
) -> i32 {
    let window = |rules: &Rules, usual: Duration| {
        rules.stabilization_window_seconds.map_or(usual, |seconds| Duration::from_secs(seconds.into()))
    };
    let highest = |window| since(&memory.proposed, window, now).fold(proposed, i32::max);
    let wanted = match behavior {
        None => highest(PATIENCE),
        Some(behavior) => {
            let up = window(&behavior.scale_up, Duration::ZERO);
            let lowest = since(&memory.proposed, up, now).fold(proposed, i32::min);
            current.clamp(lowest, highest(window(&behavior.scale_down, PATIENCE)))
        }
    };
    remember(&mut memory.proposed, now, proposed);
    wanted
}

impl Behavior {
    /// How few and how many pods there may be now.
    fn reach(&self, memory: &Memory, current: i32, now: Instant) -> (i32, i32) {
        let before = |policy: &Policy| memory.before(current, policy.period_seconds, now);
        let fewest = self.scale_down.policies.iter().map(|policy| {
            let before = before(policy);
            match policy.r#type {
                Unit::Pods => before.saturating_sub(policy.value),
                Unit::Percent => (f64::from(before) * (1.0 - f64::from(policy.value) / 100.0)) as i32,
            }
        });
        let most = self.scale_up.policies.iter().map(|policy| {
            let before = before(policy);
            match policy.r#type {
                Unit::Pods => before.saturating_add(policy.value),
                // Else it might never grow at all.
                Unit::Percent => (f64::from(before) * (1.0 + f64::from(policy.value) / 100.0)).ceil() as i32,
            }
        });
        let fewest = match self.scale_down.select_policy {
            Select::Max => fewest.min(),
            Select::Min => fewest.max(),
            Select::Disabled => None,
        };
        let most = match self.scale_up.select_policy {
            Select::Max => most.max(),
            Select::Min => most.min(),
            Select::Disabled => None,
        };
        // What was done before counts, but is not undone.
        (fewest.unwrap_or(current).min(current), most.unwrap_or(current).max(current))
    }
}

#[cfg(test)]
mod tests;
