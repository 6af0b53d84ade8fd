//! How many replicas each ReplicaSet of a Deployment gets: the arithmetic of rolling updates and of proportional
//! scaling. It is done in `i64`, in which sums and products of replica counts fit.
//!
//! Upstream: `pkg/controller/deployment/rolling.go`, and `scale` in `sync.go`.

use skiff_kube::api::apps::v1::DeploymentSpec;

use crate::util::int_or_percent::{Round, scaled};

/// A Deployment's replicas and strategy, with percentages resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Strategy {
    pub(super) replicas: i64,
    pub(super) max_surge: i64,
    pub(super) max_unavailable: i64,
    /// RollingUpdate, not Recreate.
    pub(super) rolling: bool,
}

impl Strategy {
    pub(super) fn of(spec: &DeploymentSpec) -> Strategy {
        let (replicas, strategy) = (i64::from(spec.replicas.unwrap_or(1)), spec.strategy.as_ref());
        let rolling = strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("Recreate");
        let update = strategy.and_then(|strategy| strategy.rolling_update.as_ref()).filter(|_| rolling);
        let max_surge =
            update.and_then(|update| scaled(update.max_surge.as_ref()?, replicas, Round::Up)).unwrap_or(0);
        let mut max_unavailable = update
            .and_then(|update| scaled(update.max_unavailable.as_ref()?, replicas, Round::Down))
            .unwrap_or(0);
        // With both zero the rollout could never progress.
        if rolling && max_surge == 0 && max_unavailable == 0 {
            max_unavailable = 1;
        }
        Strategy { replicas, max_surge, max_unavailable: max_unavailable.min(replicas), rolling }
    }

    /// The most replicas that all ReplicaSets together may have.
    pub(super) fn max_replicas(&self) -> i64 {
        (self.replicas + self.max_surge).min(i32::MAX.into())
    }

    /// The fewest replicas that must be available.
    pub(super) fn min_available(&self) -> i64 {
        self.replicas - self.max_unavailable
    }
}

/// The counts of a ReplicaSet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size {
    /// `spec.replicas`.
    pub(super) replicas: i64,
    /// `status.availableReplicas`, up to `replicas`.
    pub(super) available: i64,
    /// Whether the status is that of an earlier spec.
    pub(super) stale: bool,
    /// Its `max-replicas` annotation: what the Deployment allowed when it was last scaled.
    pub(super) max_replicas: Option<i64>,
}

/// The indexes of the ReplicaSets to scale, each with its new `spec.replicas`.
pub(super) type Scaling = Vec<(usize, i64)>;

/// The replicas for the new ReplicaSet, which has `current` of the `total` of all. Upstream: `NewRSNewReplicas`.
pub(super) fn new_replicas(strategy: &Strategy, total: i64, current: i64) -> i64 {
    if !strategy.rolling {
        return strategy.replicas;
    }
    let room = strategy.max_replicas() - total;
    if room <= 0 { current } else { current + room.min(strategy.replicas - current) }
}

/// The next step of a rollout, if any. Index 0 is the new ReplicaSet; `old` follows, the oldest first.
pub(super) fn step(strategy: &Strategy, new: &Size, old: &[Size]) -> Scaling {
    let total = new.replicas + old.iter().map(|set| set.replicas).sum::<i64>();
    let size = if new.replicas > strategy.replicas {
        strategy.replicas
    } else {
        new_replicas(strategy, total, new.replicas)
    };
    if size != new.replicas {
        return vec![(0, size)];
    }
    // One that was scaled down and up again may have deleted the pods that its status counts.
    if old.iter().chain([new]).any(|set| set.stale && set.available > 0) {
        return Vec::new();
    }
    let min_available = strategy.min_available();
    let missing = new.replicas - new.available;
    let mut removable = total - min_available - missing;
    if removable <= 0 {
        return Vec::new();
    }
    // Unavailable replicas go first, since that costs no availability.
    let mut sizes: Vec<i64> = old.iter().map(|set| set.replicas).collect();
    for (size, set) in sizes.iter_mut().zip(old) {
        let unhealthy = (set.replicas - set.available).clamp(0, removable);
        (*size, removable) = (*size - unhealthy, removable - unhealthy);
    }
    let available = new.available + old.iter().map(|set| set.available).sum::<i64>();
    let mut spare = (available - min_available).max(0);
    for size in &mut sizes {
        let fewer = spare.min(*size);
        (*size, spare) = (*size - fewer, spare - fewer);
    }
    changed(old, &sizes, 1)
}

/// Spreads a change of the Deployment's replicas during a rollout over the active ReplicaSets, given the newest
/// first, in proportion to their sizes.
pub(super) fn scale_proportionally(strategy: &Strategy, sets: &[Size]) -> Scaling {
    let total: i64 = sets.iter().map(|set| set.replicas).sum();
    let allowed = if strategy.replicas > 0 { strategy.max_replicas() } else { 0 };
    let change = allowed - total;
    let mut order: Vec<usize> = (0..sets.len()).collect();
    // Among equally large ones, the newest is scaled up first and the oldest is scaled down first.
    if change < 0 {
        order.reverse();
    }
    order.sort_by_key(|&index| std::cmp::Reverse(sets[index].replicas));
    let mut sizes: Vec<i64> = sets.iter().map(|set| set.replicas).collect();
    let mut left = change;
    for &index in &order {
        let part = proportion(strategy, &sets[index], total, left);
        (sizes[index], left) = (sizes[index] + part, left - part);
    }
    // The rounding remainder goes to the largest.
    if let Some(&first) = order.first() {
        sizes[first] = (sizes[first] + left).max(0);
    }
    changed(sets, &sizes, 0)
}

/// A ReplicaSet's share of the change, of which `left` is not assigned yet. Upstream: `GetReplicaSetProportion`.
fn proportion(strategy: &Strategy, set: &Size, total: i64, left: i64) -> i64 {
    if set.replicas == 0 || left == 0 {
        return 0;
    }
    let part = match strategy.replicas {
        0 => -set.replicas,
        _ => {
            // Users can write any value to the annotation.
            let before =
                set.max_replicas.filter(|max| (1..=i32::MAX.into()).contains(max)).unwrap_or(total.max(1));
            let size = (set.replicas * strategy.max_replicas() + before / 2) / before;
            size - set.replicas
        }
    };
    if left > 0 { part.clamp(0, left) } else { part.clamp(left, 0) }
}

fn changed(sets: &[Size], sizes: &[i64], first: usize) -> Scaling {
    let pairs = sets.iter().zip(sizes).enumerate();
    let changed = pairs.filter(|(_, (set, size))| set.replicas != **size);
    changed.map(|(index, (_, size))| (index + first, *size)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn strategy_of(replicas: i64, surge: &str, unavailable: &str) -> Strategy {
        let update = json!({ "maxSurge": surge, "maxUnavailable": unavailable });
        let spec =
            json!({ "replicas": replicas, "strategy": { "type": "RollingUpdate", "rollingUpdate": update } });
        Strategy::of(&serde_json::from_value(spec).unwrap())
    }

    fn size(replicas: i64, available: i64) -> Size {
        Size { replicas, available, ..Size::default() }
    }

    /// In whatever order pods become available, a rollout completes within maxSurge and maxUnavailable.
    #[test]
    fn every_rollout_completes_within_its_limits() {
        let mut random = 1u64;
        let mut draw = |below: i64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((random >> 33) as i64) % below.max(1)
        };
        for _ in 0..2000 {
            let strategy = strategy_of(draw(12), &format!("{}%", draw(120)), &format!("{}%", draw(110)));
            let mut sets = vec![size(0, 0), size(draw(strategy.replicas + 1), 0)];
            sets.push(size(strategy.replicas - sets[1].replicas, 0));
            for set in &mut sets {
                set.available = draw(set.replicas + 1);
            }
            let mut steps = 0;
            loop {
                let before = sets.clone();
                let step = step(&strategy, &sets[0], &sets[1..]);
                for (index, replicas) in &step {
                    sets[*index].replicas = *replicas;
                    sets[*index].available = sets[*index].available.min(*replicas);
                }
                let available = |sets: &[Size]| sets.iter().map(|set| set.available).sum::<i64>();
                let min_available = strategy.min_available();
                assert!(
                    available(&sets) >= available(&before).min(min_available),
                    "{strategy:?} {before:?} {step:?}"
                );
                let total: i64 = sets.iter().map(|set| set.replicas).sum();
                assert!(total <= strategy.max_replicas(), "{strategy:?} {before:?} {step:?}");
                if step.is_empty() {
                    match sets.iter().position(|set| set.available < set.replicas) {
                        Some(starts) => sets[starts].available += 1,
                        None => break,
                    }
                }
                steps += 1;
                assert!(steps < 500, "{strategy:?} {sets:?} never completes");
            }
            assert_eq!(sets[0].replicas, strategy.replicas);
            assert!(sets[1..].iter().all(|set| set.replicas == 0), "{strategy:?} {sets:?}");
        }
    }

    #[test]
    fn a_stale_status_is_no_reason_to_scale_down() {
        let (strategy, old) = (strategy_of(4, "50%", "0%"), [size(2, 2)]);
        assert_eq!(step(&strategy, &size(4, 4), &old), [(1, 0)]);
        assert!(step(&strategy, &Size { stale: true, ..size(4, 4) }, &old).is_empty());
    }

    #[test]
    fn scaling_is_proportional() {
        let with = |replicas, max| Size { max_replicas: Some(max), ..size(replicas, replicas) };
        // 10 with a surge of 3, of which 8 and 5; then 20, which allows 25.
        let strategy = strategy_of(20, "25%", "0");
        assert_eq!(scale_proportionally(&strategy, &[with(8, 13), with(5, 13)]), [(0, 15), (1, 10)]);
        assert_eq!(scale_proportionally(&strategy, &[size(8, 8), size(5, 5)]), [(0, 15), (1, 10)]);
        let none = Strategy { replicas: 0, ..strategy };
        assert_eq!(scale_proportionally(&none, &[with(8, 13), with(5, 13)]), [(0, 0), (1, 0)]);
    }

    #[test]
    fn the_largest_numbers_do_not_overflow() {
        let max = i64::from(i32::MAX);
        let strategy = strategy_of(max, "100%", "0");
        for annotated in [1, max, i64::MAX] {
            let set = Size { max_replicas: Some(annotated), ..size(max, 0) };
            let sizes = scale_proportionally(&strategy, &[set, set]);
            assert!(!sizes.is_empty() && sizes.iter().all(|(_, size)| (0..=max).contains(size)), "{sizes:?}");
        }
    }

    #[test]
    fn max_surge_and_max_unavailable_are_never_both_zero() {
        assert_eq!(
            strategy_of(10, "25%", "25%"),
            Strategy { replicas: 10, max_surge: 3, max_unavailable: 2, rolling: true }
        );
        assert_eq!(strategy_of(1, "0", "25%").max_unavailable, 1);
        assert_eq!(strategy_of(0, "0", "0").max_unavailable, 0);
    }
}
