//! From what pods use to how many of them there should be.

use std::collections::BTreeMap;

use super::pods::Groups;

/// How far use may be from what is wanted before anything is done, as a share of that.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Tolerance {
    pub(super) down: f64,
    pub(super) up: f64,
}

impl Tolerance {
    fn allows(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// What a pod should use.
#[derive(Debug)]
pub(super) enum Goal {
    /// So many thousandths.
    Average(i64),
    /// So many percent of what it has asked for.
    Share { percent: i64, requests: BTreeMap<String, i64> },
}

/// What pods use, all taken together.
#[derive(Debug, Clone, Copy)]
struct Usage {
    /// Compared with what they should use.
    ratio: f64,
    average: i64,
    percent: Option<i32>,
}

/// How many pods there should be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// What a pod uses now, in thousandths.
    pub(super) average: i64,
    /// The same in percent of what it has asked for, where that counts.
    pub(super) percent: Option<i32>,
}

fn sum(values: impl Iterator<Item = i64>) -> i128 {
    values.map(i128::from).sum()
}

fn whole(number: i128) -> i64 {
    number.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

impl Goal {
    fn compare(&self, used: &BTreeMap<String, i64>) -> Result<Usage, String> {
        match self {
            Goal::Average(target) => {
                let average = whole(sum(used.values().copied()) / used.len().max(1) as i128);
                Ok(Usage { ratio: average as f64 / *target as f64, average, percent: None })
            }
            Goal::Share { percent: target, requests } => {
                let known: Vec<(i64, i64)> =
                    used.iter().filter_map(|(pod, used)| Some((*used, *requests.get(pod)?))).collect();
                let total = sum(known.iter().map(|(used, _)| *used));
                let asked = sum(known.iter().map(|(_, request)| *request));
                if asked == 0 {
                    return Err("no metrics returned matched known pods".to_owned());
                }
                let percent = (total * 100 / asked).clamp(i32::MIN.into(), i32::MAX.into()) as i32;
                let ratio = f64::from(percent) / *target as f64;
                Ok(Usage { ratio, average: whole(total / known.len() as i128), percent: Some(percent) })
            }
        }
    }

    /// What a pod is taken to use where nobody knows it, and it must not be too little.
    fn full(&self, pod: &str) -> i64 {
        match self {
            Goal::Average(target) => *target,
            Goal::Share { percent, requests } => {
                let request = requests.get(pod).copied().unwrap_or(0);
                whole(i128::from(request) * i128::from(*percent.max(&100)) / 100)
            }
        }
    }
}

fn count(ratio: f64, pods: usize) -> i32 {
    (ratio * pods as f64).ceil() as i32
}

/// From what each pod uses. Those of which nobody knows it never make the difference: they are
/// taken to use nothing where there should be more pods, and enough where there should be fewer.
///
/// # Errors
/// A sentence: nothing can be compared.
pub(super) fn from_pods(
    current: i32,
    goal: &Goal,
    tolerance: Tolerance,
    groups: Groups,
) -> Result<Proposal, String> {
    let Groups { ready, unready, missing, mut used } = groups;
    let now = goal.compare(&used)?;
    let propose = |replicas| Ok(Proposal { replicas, average: now.average, percent: now.percent });
    let (more, fewer) = (now.ratio > 1.0, now.ratio < 1.0);
    // Pods that only begin will take a part of the work.
    let helps = more && !unready.is_empty();
    if !helps && missing.is_empty() {
        return propose(if tolerance.allows(now.ratio) { current } else { count(now.ratio, ready) });
    }
    if fewer {
        used.extend(missing.into_iter().map(|pod| (pod.clone(), goal.full(&pod))));
    } else if more {
        used.extend(missing.into_iter().chain(unready).map(|pod| (pod, 0)));
    }
    let then = goal.compare(&used)?.ratio;
    let turns = fewer && then > 1.0 || more && then < 1.0;
    if tolerance.allows(then) || turns {
        return propose(current);
    }
    let replicas = count(then, used.len());
    // It may turn by the number of pods alone.
    let turns = then < 1.0 && replicas > current || then > 1.0 && replicas < current;
    propose(if turns { current } else { replicas })
}

/// From a value that all pods together should keep at a target; `serving` of them do.
pub(super) fn from_value(current: i32, value: i64, target: i64, tolerance: Tolerance, serving: usize) -> i32 {
    let ratio = value as f64 / target as f64;
    if tolerance.allows(ratio) { current } else { count(ratio, serving) }
}

/// From a value of which each pod should have a part; answers the part that each has now, too.
pub(super) fn from_parts(pods: i32, value: i64, target: i64, tolerance: Tolerance) -> (i32, i64) {
    let (value, target, pods_now) = (value as f64, target as f64, f64::from(pods));
    let replicas = match tolerance.allows(value / (target * pods_now)) {
        true => pods,
        false => (value / target).ceil() as i32,
    };
    (replicas, (value / pods_now).ceil() as i64)
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use proptest::prelude::*;

    use super::*;

    /// Name, target, what each pod uses, pods that are not ready, that nobody knows, that there
    /// are; how many there should be, and what is used.
    type Case = (&'static str, i64, &'static [i64], usize, usize, i32, i32, i64);

    const TENTH: Tolerance = Tolerance { down: 0.1, up: 0.1 };

    fn named(prefix: &str, count: usize) -> Vec<String> {
        (0..count).map(|index| format!("{prefix}{index}")).collect()
    }

    fn groups(levels: &[i64], unready: usize, missing: usize) -> Groups {
        Groups {
            ready: levels.len(),
            unready: named("u", unready),
            missing: named("m", missing),
            used: named("r", levels.len()).into_iter().zip(levels.iter().copied()).collect(),
        }
    }

    /// Every pod has asked for a thousand.
    fn share(percent: i64) -> Goal {
        let pods = ["r", "u", "m"].iter().flat_map(|prefix| named(prefix, 100));
        Goal::Share { percent, requests: pods.map(|pod| (pod, 1000)).collect() }
    }

    /// The right sides are what upstream answers to the same figures.
    #[test]
    fn shares_of_requests_are_kept() {
        let cases: &[Case] = &[
            ("up", 30, &[300, 500, 700], 0, 0, 3, 5, 50),
            ("up, some begin", 30, &[500, 700], 1, 0, 3, 4, 60),
            ("up, many begin", 30, &[400], 2, 0, 3, 3, 40),
            ("up, nobody knows some", 100, &[2400], 0, 2, 3, 3, 240),
            ("up, nobody knows one", 50, &[1000, 1000], 0, 1, 3, 4, 100),
            ("up, both", 30, &[900, 900], 1, 1, 4, 6, 90),
            ("down", 50, &[100, 300, 500, 250, 250], 0, 0, 5, 3, 28),
            ("down, some begin", 50, &[100, 300, 500, 250, 250], 2, 0, 7, 3, 28),
            ("down, nobody knows one", 50, &[200, 200, 200, 200], 0, 1, 5, 4, 20),
            ("down, nobody knows most", 50, &[400], 0, 3, 4, 4, 40),
            ("within a tenth", 100, &[1010, 1030, 1020], 0, 0, 3, 3, 102),
            ("at the edge of it", 100, &[1100], 0, 0, 1, 1, 110),
            ("beyond it", 100, &[1110], 0, 0, 1, 2, 111),
        ];
        for (name, percent, levels, unready, missing, current, replicas, now) in cases {
            let proposal = from_pods(*current, &share(*percent), TENTH, groups(levels, *unready, *missing));
            let proposal = proposal.unwrap();
            assert_eq!((proposal.replicas, proposal.percent), (*replicas, Some(*now as i32)), "{name}");
        }
    }

    #[test]
    fn averages_are_kept() {
        let cases: &[Case] = &[
            ("up", 15_000, &[20_000, 10_000, 30_000], 0, 0, 3, 4, 20_000),
            ("up, some begin", 15_000, &[50_000, 30_000], 1, 0, 3, 6, 40_000),
            ("down", 20_000, &[12_000, 12_000, 12_000, 12_000, 12_000], 0, 0, 5, 3, 12_000),
            ("down, nobody knows one", 20_000, &[10_000, 10_000, 10_000, 10_000], 0, 1, 5, 3, 10_000),
            ("within a tenth", 20_000, &[20_500], 0, 0, 1, 1, 20_500),
        ];
        for (name, target, levels, unready, missing, current, replicas, now) in cases {
            let groups = groups(levels, *unready, *missing);
            let proposal = from_pods(*current, &Goal::Average(*target), TENTH, groups).unwrap();
            assert_eq!(proposal, Proposal { replicas: *replicas, average: *now, percent: None }, "{name}");
        }
    }

    #[test]
    fn who_has_asked_for_nothing_is_compared_with_nothing() {
        let goal = Goal::Share { percent: 50, requests: BTreeMap::new() };
        let error = from_pods(1, &goal, TENTH, groups(&[5], 0, 0)).unwrap_err();
        assert_eq!(error, "no metrics returned matched known pods");
    }

    #[test]
    fn a_value_of_something_else_is_shared() {
        assert_eq!(from_value(3, 20_000, 15_000, TENTH, 3), 4);
        assert_eq!(from_value(3, 16_000, 15_000, TENTH, 3), 3);
        assert_eq!(from_value(5, 9_600, 20_000, TENTH, 5), 3);
        assert_eq!(from_value(3, 20_000, 15_000, TENTH, 1), 2, "only those that serve have served it");
        assert_eq!(from_parts(3, 8_600, 2_000, TENTH), (5, 2_867));
        assert_eq!(from_parts(4, 8_600, 2_000, TENTH), (4, 2_150));
        assert_eq!(from_parts(0, 8_600, 2_000, TENTH), (5, i64::MAX));
        assert_eq!(from_parts(1, i64::MAX, 1, TENTH).0, i32::MAX);
        let generous = Tolerance { down: 0.5, up: 0.0 };
        assert_eq!((from_value(2, 60, 100, generous, 2), from_value(2, 101, 100, generous, 2)), (2, 3));
    }

    proptest! {
        /// More use never means fewer pods, and the direction is that of the use.
        #[test]
        fn pods_follow_their_use(
            levels in prop::collection::vec(0i64..5_000, 1..20),
            (unready, missing, percent, more) in (0usize..5, 0usize..5, 1i64..200, 1i64..5_000),
        ) {
            let current = (levels.len() + unready + missing) as i32;
            let of = |levels: &[i64]| {
                from_pods(current, &share(percent), TENTH, groups(levels, unready, missing)).unwrap()
            };
            let now = of(&levels);
            prop_assert!(now.replicas >= 0);
            match i64::from(now.percent.unwrap()).cmp(&percent) {
                Ordering::Greater => prop_assert!(now.replicas >= current),
                Ordering::Equal => prop_assert_eq!(now.replicas, current),
                Ordering::Less => prop_assert!(now.replicas <= current),
            }
            let busier: Vec<i64> = levels.iter().map(|level| level + more).collect();
            if unready == 0 && missing == 0 {
                prop_assert!(of(&busier).replicas >= now.replicas);
            }
        }

        #[test]
        fn no_figure_is_too_strange(
            (current, value, target, pods) in (any::<i32>(), any::<i64>(), any::<i64>(), any::<u16>()),
            levels in prop::collection::vec(any::<i64>(), 1..5),
        ) {
            from_value(current, value, target, TENTH, pods.into());
            from_parts(current, value, target, TENTH);
            let _ = from_pods(current, &Goal::Average(target), TENTH, groups(&levels, 1, 1));
            let _ = from_pods(current, &share(target), TENTH, groups(&levels, 1, 1));
        }
    }
}
