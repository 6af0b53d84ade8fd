//! How many pods each replica set of a deployment gets: decisions on numbers alone.
//!
//! Behaviour follows upstream's deployment controller, so that a rollout looks the same there
//! and here.

use serde_json::Value;

use crate::amount;

/// What a deployment allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Pods that are wanted.
    pub(super) wanted: i64,
    /// Pods that may be there beyond that.
    pub(super) surge: i64,
    /// Pods that may be missing.
    pub(super) unavailable: i64,
    /// Old and new pods may run at the same time.
    pub(super) rolling: bool,
}

impl Limits {
    pub(super) fn of(deployment: &Value) -> Limits {
        let spec = &deployment["spec"];
        let wanted = spec["replicas"].as_i64().unwrap_or(1);
        let rolling = spec["strategy"]["type"] != "Recreate";
        let part = |name: &str, up| amount::resolve(&spec["strategy"]["rollingUpdate"][name], wanted, up);
        let (mut surge, mut unavailable) = (0, 0);
        if rolling {
            surge = part("maxSurge", true).unwrap_or(0);
            unavailable = part("maxUnavailable", false).unwrap_or(0);
            // Something must be allowed, or nothing could ever change.
            if surge == 0 && unavailable == 0 {
                unavailable = 1;
            }
        }
        Limits { wanted, surge, unavailable: unavailable.min(wanted), rolling }
    }

    /// As many pods as there may be in all.
    pub(super) fn most(&self) -> i64 {
        (self.wanted + self.surge).min(i32::MAX.into())
    }
}

/// A replica set in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size {
    /// Pods it is to have.
    pub(super) wanted: i64,
    /// Pods that serve.
    pub(super) available: i64,
    /// The most pods the deployment allowed when this set got its size.
    pub(super) most: Option<i64>,
}

/// A set and the pods it gets: 0 is the new one, the others are the old ones in their order.
pub(super) type Step = Vec<(usize, i64)>;

/// Pods that the new set gets, of `total` that all sets are to have now.
pub(super) fn of_new(limits: &Limits, total: i64, now: i64) -> i64 {
    if !limits.rolling {
        return limits.wanted;
    }
    let room = limits.most() - total;
    if room <= 0 { now } else { now + room.min(limits.wanted - now) }
}

/// The next step of a rolling update. `old` begins with the oldest set; nothing is left to do
/// where the answer is empty.
pub(super) fn step(limits: &Limits, new: &Size, old: &[Size]) -> Step {
    let total = new.wanted + old.iter().map(|set| set.wanted).sum::<i64>();
    let size = if new.wanted > limits.wanted { limits.wanted } else { of_new(limits, total, new.wanted) };
    if size != new.wanted {
        return vec![(0, size)];
    }
    let least = limits.wanted - limits.unavailable;
    let missing = new.wanted - new.available;
    let mut removable = total - least - missing;
    if removable <= 0 {
        return Vec::new();
    }
    // First those that do not serve: nobody misses them.
    let mut sizes: Vec<i64> = old.iter().map(|set| set.wanted).collect();
    for (size, set) in sizes.iter_mut().zip(old) {
        let idle = (set.wanted - set.available).clamp(0, removable);
        (*size, removable) = (*size - idle, removable - idle);
    }
    let available = new.available + old.iter().map(|set| set.available).sum::<i64>();
    let mut spare = (available - least).max(0);
    for size in &mut sizes {
        let fewer = spare.min(*size);
        (*size, spare) = (*size - fewer, spare - fewer);
    }
    changed(old, &sizes, 1)
}

/// Sizes when the deployment itself got another size in the middle of a rollout: the change is
/// shared, larger sets get more of it. All sets with pods are given, the newest first.
pub(super) fn share(limits: &Limits, sets: &[Size]) -> Step {
    let total: i64 = sets.iter().map(|set| set.wanted).sum();
    let allowed = if limits.wanted > 0 { limits.most() } else { 0 };
    let change = allowed - total;
    let mut order: Vec<usize> = (0..sets.len()).collect();
    // More go to the newest of equal ones, and are taken from the oldest.
    if change < 0 {
        order.reverse();
    }
    order.sort_by_key(|&index| std::cmp::Reverse(sets[index].wanted));
    let mut sizes: Vec<i64> = sets.iter().map(|set| set.wanted).collect();
    let mut left = change;
    for &index in &order {
        let part = portion(limits, &sets[index], left);
        (sizes[index], left) = (sizes[index] + part, left - part);
    }
    // What rounding has left goes to the largest.
    if let Some(&first) = order.first() {
        sizes[first] = (sizes[first] + left).max(0);
    }
    changed(sets, &sizes, 0)
}

/// The part of a change that a set gets.
fn portion(limits: &Limits, set: &Size, left: i64) -> i64 {
    if set.wanted == 0 || left == 0 {
        return 0;
    }
    let part = match limits.wanted {
        0 => -set.wanted,
        _ => {
            // An annotation, which anybody may write.
            let before =
                set.most.filter(|most| (1..=i32::MAX.into()).contains(most)).unwrap_or(limits.most());
            let size = (set.wanted * limits.most() + before / 2) / before;
            size - set.wanted
        }
    };
    if left > 0 { part.clamp(0, left) } else { part.clamp(left, 0) }
}

fn changed(sets: &[Size], sizes: &[i64], first: usize) -> Step {
    let pairs = sets.iter().zip(sizes).enumerate();
    let changed = pairs.filter(|(_, (set, size))| set.wanted != **size);
    changed.map(|(index, (_, size))| (index + first, *size)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn limits(wanted: i64, surge: &str, unavailable: &str) -> Limits {
        Limits::of(&json!({ "spec": { "replicas": wanted, "strategy": {
            "type": "RollingUpdate", "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable } } } }))
    }

    fn size(wanted: i64, available: i64) -> Size {
        Size { wanted, available, most: None }
    }

    /// Whatever pods become ready and when: a rollout ends, never has more pods than are allowed,
    /// and never takes away one that serves while too few do.
    #[test]
    fn every_rollout_ends_and_keeps_its_limits() {
        let mut random = 1u64;
        let mut draw = |below: i64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((random >> 33) as i64) % below.max(1)
        };
        for _ in 0..2000 {
            let limits = limits(draw(12), &format!("{}%", draw(120)), &format!("{}%", draw(110)));
            let mut sets = vec![size(0, 0), size(draw(limits.wanted + 1), 0)];
            sets.push(size(limits.wanted - sets[1].wanted, 0));
            for set in &mut sets {
                set.available = draw(set.wanted + 1);
            }
            let mut steps = 0;
            loop {
                let before = sets.clone();
                let step = step(&limits, &sets[0], &sets[1..]);
                for (index, wanted) in &step {
                    sets[*index].wanted = *wanted;
                    sets[*index].available = sets[*index].available.min(*wanted);
                }
                let serving = |sets: &[Size]| sets.iter().map(|set| set.available).sum::<i64>();
                let least = limits.wanted - limits.unavailable;
                assert!(serving(&sets) >= serving(&before).min(least), "{limits:?} {before:?} {step:?}");
                let total: i64 = sets.iter().map(|set| set.wanted).sum();
                assert!(total <= limits.most(), "{limits:?} {before:?} {step:?}");
                if step.is_empty() {
                    match sets.iter().position(|set| set.available < set.wanted) {
                        Some(starts) => sets[starts].available += 1,
                        None => break,
                    }
                }
                steps += 1;
                assert!(steps < 500, "{limits:?} {sets:?} never ends");
            }
            assert_eq!(sets[0].wanted, limits.wanted);
            assert!(sets[1..].iter().all(|set| set.wanted == 0), "{limits:?} {sets:?}");
        }
    }

    #[test]
    fn another_size_is_shared_by_proportion() {
        let with = |wanted, most| Size { wanted, available: wanted, most: Some(most) };
        // 10 with a surge of 3, of which 8 and 5; then 20, which allows 25.
        let limits = limits(20, "25%", "0");
        assert_eq!(share(&limits, &[with(8, 13), with(5, 13)]), [(0, 15), (1, 10)]);
        let none = Limits { wanted: 0, ..limits };
        assert_eq!(share(&none, &[with(8, 13), with(5, 13)]), [(0, 0), (1, 0)]);
    }

    #[test]
    fn the_largest_numbers_do_not_overflow() {
        let most = i64::from(i32::MAX);
        let limits = limits(most, "100%", "0");
        for annotated in [1, most, i64::MAX] {
            let set = Size { wanted: most, available: 0, most: Some(annotated) };
            let sizes = share(&limits, &[set, set]);
            assert!(
                !sizes.is_empty() && sizes.iter().all(|(_, size)| (0..=most).contains(size)),
                "{sizes:?}"
            );
        }
    }

    #[test]
    fn something_is_always_allowed() {
        assert_eq!(limits(10, "25%", "25%"), Limits { wanted: 10, surge: 3, unavailable: 2, rolling: true });
        assert_eq!(limits(1, "0", "25%").unavailable, 1);
        assert_eq!(limits(0, "0", "0").unavailable, 0);
    }
}
