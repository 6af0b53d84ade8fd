//! Replica counts from metric values, which are in milli-units.
//!
//! Upstream: `pkg/controller/podautoscaler/replica_calculator.go`.

use std::collections::BTreeMap;

use skiff_kube::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerBehavior};

use super::error::MetricError;
use super::metrics_api::milli_value;
use super::pods::PodGroups;

/// How far the ratio of usage to target may be from 1 without any scaling.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Tolerance {
    pub(super) down: f64,
    pub(super) up: f64,
}

impl Tolerance {
    pub(super) fn of(behavior: Option<&HorizontalPodAutoscalerBehavior>, default: f64) -> Tolerance {
        let of = |rules: Option<&HPAScalingRules>| {
            let milli = rules.and_then(|rules| milli_value(rules.tolerance.as_ref()?));
            milli.map_or(default, |milli| milli as f64 / 1000.0)
        };
        Tolerance {
            down: of(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
            up: of(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
        }
    }

    fn is_within(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// The target of a metric that each pod has.
#[derive(Debug)]
pub(super) enum PodTarget {
    AverageValue(i64),
    /// A percentage of the pods' requests, which are given by pod name.
    Utilization {
        percent: i64,
        requests: BTreeMap<String, i64>,
    },
}

/// The usage of all pods together.
#[derive(Debug, Clone, Copy)]
struct Usage {
    /// Of usage to target.
    ratio: f64,
    average: i64,
    utilization: Option<i32>,
}

/// A replica count, with the usage that it follows from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Calculation {
    pub(super) replicas: i32,
    /// The current average per pod.
    pub(super) average: i64,
    /// The same as a percentage of the requests, for a utilization target.
    pub(super) utilization: Option<i32>,
}

fn sum(values: impl Iterator<Item = i64>) -> i128 {
    values.map(i128::from).sum()
}

fn saturate(number: i128) -> i64 {
    number.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

impl PodTarget {
    fn usage(&self, values: &BTreeMap<String, i64>) -> Result<Usage, MetricError> {
        match self {
            PodTarget::AverageValue(target) => {
                let average = saturate(sum(values.values().copied()) / values.len().max(1) as i128);
                Ok(Usage { ratio: average as f64 / *target as f64, average, utilization: None })
            }
            PodTarget::Utilization { percent: target, requests } => {
                let known: Vec<(i64, i64)> =
                    values.iter().filter_map(|(pod, value)| Some((*value, *requests.get(pod)?))).collect();
                let total = sum(known.iter().map(|(value, _)| *value));
                let requested = sum(known.iter().map(|(_, request)| *request));
                if requested == 0 {
                    return Err(MetricError::NoMatchingPods);
                }
                let percent = (total * 100 / requested).clamp(i32::MIN.into(), i32::MAX.into()) as i32;
                let ratio = f64::from(percent) / *target as f64;
                Ok(Usage {
                    ratio,
                    average: saturate(total / known.len() as i128),
                    utilization: Some(percent),
                })
            }
        }
    }

    /// The usage assumed on a scale-down for a pod without a metric.
    fn fallback_usage(&self, pod: &str) -> i64 {
        match self {
            PodTarget::AverageValue(target) => *target,
            PodTarget::Utilization { percent, requests } => {
                let request = requests.get(pod).copied().unwrap_or(0);
                saturate(i128::from(request) * i128::from(*percent.max(&100)) / 100)
            }
        }
    }
}

fn replicas_for(ratio: f64, pods: usize) -> i32 {
    (ratio * pods as f64).ceil() as i32
}

/// For a metric that each pod has. Pods without a value only ever dampen a change: they are assumed to use
/// nothing on a scale-up, and at least the target on a scale-down.
pub(super) fn from_pod_metrics(
    current: i32,
    target: &PodTarget,
    tolerance: Tolerance,
    groups: PodGroups,
) -> Result<Calculation, MetricError> {
    let PodGroups { ready, unready, missing, mut values } = groups;
    let now = target.usage(&values)?;
    let propose = |replicas| Ok(Calculation { replicas, average: now.average, utilization: now.utilization });
    let (scales_up, scales_down) = (now.ratio > 1.0, now.ratio < 1.0);
    // Unready pods will take a share of the load once they have started.
    let counts_unready = scales_up && !unready.is_empty();
    if !counts_unready && missing.is_empty() {
        return propose(if tolerance.is_within(now.ratio) {
            current
        } else {
            replicas_for(now.ratio, ready)
        });
    }
    if scales_down {
        values.extend(missing.into_iter().map(|pod| (pod.clone(), target.fallback_usage(&pod))));
    } else if scales_up {
        values.extend(missing.into_iter().chain(unready).map(|pod| (pod, 0)));
    }
    let new_ratio = target.usage(&values)?.ratio;
    let reverses = scales_down && new_ratio > 1.0 || scales_up && new_ratio < 1.0;
    if tolerance.is_within(new_ratio) || reverses {
        return propose(current);
    }
    let replicas = replicas_for(new_ratio, values.len());
    // The number of pods with a value may differ from `current`, which alone can reverse the direction.
    let reverses = new_ratio < 1.0 && replicas > current || new_ratio > 1.0 && replicas < current;
    propose(if reverses { current } else { replicas })
}

/// For a `Value` target, which `ready` pods work towards together.
pub(super) fn from_value(current: i32, value: i64, target: i64, tolerance: Tolerance, ready: usize) -> i32 {
    let ratio = value as f64 / target as f64;
    if tolerance.is_within(ratio) { current } else { replicas_for(ratio, ready) }
}

/// For an `AverageValue` target of a single value; also returns the current average per pod.
pub(super) fn from_value_per_pod(pods: i32, value: i64, target: i64, tolerance: Tolerance) -> (i32, i64) {
    let (value, target, pods_now) = (value as f64, target as f64, f64::from(pods));
    let replicas = match tolerance.is_within(value / (target * pods_now)) {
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

    /// Name, target, usage of each ready pod, unready pods, pods without a metric, current replicas; the expected
    /// replicas and usage.
    type Case = (&'static str, i64, &'static [i64], usize, usize, i32, i32, i64);

    const TOLERANCE: Tolerance = Tolerance { down: 0.1, up: 0.1 };

    fn named(prefix: &str, count: usize) -> Vec<String> {
        (0..count).map(|index| format!("{prefix}{index}")).collect()
    }

    fn groups(levels: &[i64], unready: usize, missing: usize) -> PodGroups {
        PodGroups {
            ready: levels.len(),
            unready: named("u", unready),
            missing: named("m", missing),
            values: named("r", levels.len()).into_iter().zip(levels.iter().copied()).collect(),
        }
    }

    /// Every pod requests 1000m.
    fn utilization(percent: i64) -> PodTarget {
        let pods = ["r", "u", "m"].iter().flat_map(|prefix| named(prefix, 100));
        PodTarget::Utilization { percent, requests: pods.map(|pod| (pod, 1000)).collect() }
    }

    /// The expected values are upstream's for the same metrics.
    #[test]
    fn scales_to_a_utilization_target() {
        let cases: &[Case] = &[
            ("up", 30, &[300, 500, 700], 0, 0, 3, 5, 50),
            ("up, some unready", 30, &[500, 700], 1, 0, 3, 4, 60),
            ("up, many unready", 30, &[400], 2, 0, 3, 3, 40),
            ("up, some missing", 100, &[2400], 0, 2, 3, 3, 240),
            ("up, one missing", 50, &[1000, 1000], 0, 1, 3, 4, 100),
            ("up, both", 30, &[900, 900], 1, 1, 4, 6, 90),
            ("down", 50, &[100, 300, 500, 250, 250], 0, 0, 5, 3, 28),
            ("down, some unready", 50, &[100, 300, 500, 250, 250], 2, 0, 7, 3, 28),
            ("down, one missing", 50, &[200, 200, 200, 200], 0, 1, 5, 4, 20),
            ("down, most missing", 50, &[400], 0, 3, 4, 4, 40),
            ("within the tolerance", 100, &[1010, 1030, 1020], 0, 0, 3, 3, 102),
            ("at the edge of it", 100, &[1100], 0, 0, 1, 1, 110),
            ("beyond it", 100, &[1110], 0, 0, 1, 2, 111),
        ];
        for (name, percent, levels, unready, missing, current, replicas, now) in cases {
            let calculation = from_pod_metrics(
                *current,
                &utilization(*percent),
                TOLERANCE,
                groups(levels, *unready, *missing),
            );
            let calculation = calculation.unwrap();
            assert_eq!(
                (calculation.replicas, calculation.utilization),
                (*replicas, Some(*now as i32)),
                "{name}"
            );
        }
    }

    #[test]
    fn scales_to_an_average_value_target() {
        let cases: &[Case] = &[
            ("up", 15_000, &[20_000, 10_000, 30_000], 0, 0, 3, 4, 20_000),
            ("up, some unready", 15_000, &[50_000, 30_000], 1, 0, 3, 6, 40_000),
            ("down", 20_000, &[12_000, 12_000, 12_000, 12_000, 12_000], 0, 0, 5, 3, 12_000),
            ("down, one missing", 20_000, &[10_000, 10_000, 10_000, 10_000], 0, 1, 5, 3, 10_000),
            ("within the tolerance", 20_000, &[20_500], 0, 0, 1, 1, 20_500),
        ];
        for (name, target, levels, unready, missing, current, replicas, now) in cases {
            let groups = groups(levels, *unready, *missing);
            let calculation =
                from_pod_metrics(*current, &PodTarget::AverageValue(*target), TOLERANCE, groups).unwrap();
            assert_eq!(
                calculation,
                Calculation { replicas: *replicas, average: *now, utilization: None },
                "{name}"
            );
        }
    }

    #[test]
    fn utilization_without_requests_is_an_error() {
        let target = PodTarget::Utilization { percent: 50, requests: BTreeMap::new() };
        let error = from_pod_metrics(1, &target, TOLERANCE, groups(&[5], 0, 0)).unwrap_err();
        assert_eq!(error.to_string(), "no metrics returned matched known pods");
    }

    #[test]
    fn scales_by_an_object_or_external_value() {
        assert_eq!(from_value(3, 20_000, 15_000, TOLERANCE, 3), 4);
        assert_eq!(from_value(3, 16_000, 15_000, TOLERANCE, 3), 3);
        assert_eq!(from_value(5, 9_600, 20_000, TOLERANCE, 5), 3);
        assert_eq!(from_value(3, 20_000, 15_000, TOLERANCE, 1), 2, "only ready pods count");
        assert_eq!(from_value_per_pod(3, 8_600, 2_000, TOLERANCE), (5, 2_867));
        assert_eq!(from_value_per_pod(4, 8_600, 2_000, TOLERANCE), (4, 2_150));
        assert_eq!(from_value_per_pod(0, 8_600, 2_000, TOLERANCE), (5, i64::MAX));
        assert_eq!(from_value_per_pod(1, i64::MAX, 1, TOLERANCE).0, i32::MAX);
        let generous = Tolerance { down: 0.5, up: 0.0 };
        assert_eq!((from_value(2, 60, 100, generous, 2), from_value(2, 101, 100, generous, 2)), (2, 3));
    }

    proptest! {
        /// Higher usage never means fewer replicas, and the direction of a change is that of the usage.
        #[test]
        fn replicas_follow_usage(
            levels in prop::collection::vec(0i64..5_000, 1..20),
            (unready, missing, percent, more) in (0usize..5, 0usize..5, 1i64..200, 1i64..5_000),
        ) {
            let current = (levels.len() + unready + missing) as i32;
            let of = |levels: &[i64]| {
                from_pod_metrics(current, &utilization(percent), TOLERANCE, groups(levels, unready, missing)).unwrap()
            };
            let now = of(&levels);
            prop_assert!(now.replicas >= 0);
            match i64::from(now.utilization.unwrap()).cmp(&percent) {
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
        fn no_metric_value_causes_a_panic(
            (current, value, target, pods) in (any::<i32>(), any::<i64>(), any::<i64>(), any::<u16>()),
            levels in prop::collection::vec(any::<i64>(), 1..5),
        ) {
            from_value(current, value, target, TOLERANCE, pods.into());
            from_value_per_pod(current, value, target, TOLERANCE);
            let _ = from_pod_metrics(current, &PodTarget::AverageValue(target), TOLERANCE, groups(&levels, 1, 1));
            let _ = from_pod_metrics(current, &utilization(target), TOLERANCE, groups(&levels, 1, 1));
        }
    }
}
