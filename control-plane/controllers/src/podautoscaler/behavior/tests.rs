//! Stabilization and rate limits over time.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const WINDOW: Duration = Duration::from_secs(300);

fn behavior(up: Value, down: Value) -> Behavior {
    let rules = |own: Value, policy: Value| {
        let mut rules = json!({ "selectPolicy": "Max", "policies": [policy] });
        own.as_object().unwrap().iter().for_each(|(field, value)| rules[field] = value.clone());
        rules
    };
    let all = json!({ "type": "Percent", "value": 100, "periodSeconds": 15 });
    let up = rules(up, json!({ "type": "Pods", "value": 1000, "periodSeconds": 15 }));
    Behavior::new(
        &serde_json::from_value(json!({ "scaleUp": up, "scaleDown": rules(down, all) })).unwrap(),
        WINDOW,
    )
}

fn policy(unit: &str, value: i32, seconds: u32) -> Value {
    json!({ "type": unit, "value": value, "periodSeconds": seconds })
}

#[test]
fn without_a_behavior_scale_down_waits_five_minutes_and_scale_up_at_most_doubles() {
    let (mut history, begun) = (History::default(), Instant::now());
    let mut at = |seconds, current, recommended| {
        let now = begun + Duration::from_secs(seconds);
        history.record_initial(current, now);
        let decision = normalize(&mut history, None, WINDOW, (2, 20), current, recommended, now);
        (decision.replicas, decision.stabilization.0, decision.limit.0)
    };
    let (ready, later) = ("ReadyForNewScale", "ScaleDownStabilized");
    assert_eq!(
        at(0, 10, 3),
        (10, later, "DesiredWithinRange"),
        "the initial replicas count as a recommendation"
    );
    assert_eq!(at(100, 10, 5), (10, later, "DesiredWithinRange"));
    assert_eq!(at(299, 10, 3), (10, later, "DesiredWithinRange"));
    assert_eq!(at(300, 10, 3), (5, later, "DesiredWithinRange"), "the highest of the last five minutes");
    assert_eq!(at(1000, 5, 1), (2, ready, "TooFewReplicas"));
    assert_eq!(at(1001, 1, 9), (4, ready, "ScaleUpLimit"));
    assert_eq!(at(1002, 5, 90), (10, ready, "ScaleUpLimit"));
    assert_eq!(at(1003, 10, 90), (20, ready, "TooManyReplicas"));
}

#[test]
fn stabilization_windows_apply_in_both_directions() {
    let waits = |seconds: u32| json!({ "stabilizationWindowSeconds": seconds });
    let (behavior, mut history, begun) =
        (behavior(waits(60), waits(120)), History::default(), Instant::now());
    let mut at = |seconds, current, recommended| {
        let now = begun + Duration::from_secs(seconds);
        let decision = normalize(&mut history, Some(&behavior), WINDOW, (1, 100), current, recommended, now);
        (decision.replicas, decision.stabilization.0)
    };
    assert_eq!(at(0, 5, 5), (5, "ReadyForNewScale"));
    assert_eq!(at(10, 5, 9), (5, "ScaleUpStabilized"));
    assert_eq!(at(59, 5, 8), (5, "ScaleUpStabilized"));
    assert_eq!(at(60, 5, 10), (8, "ScaleUpStabilized"), "the lowest of the last minute");
    assert_eq!(at(130, 8, 2), (8, "ScaleDownStabilized"));
    assert_eq!(at(179, 8, 2), (8, "ScaleDownStabilized"));
    assert_eq!(at(180, 8, 2), (2, "ReadyForNewScale"));
}

#[test]
fn policies_limit_the_rate() {
    let begun = Instant::now();
    let at = |up: Value, down: Value, changes: &[(u64, i32)], current, recommended| {
        let mut history = History::default();
        for (seconds, by) in changes {
            history.record_scale_event(*by, begun + Duration::from_secs(*seconds));
        }
        let down =
            json!({ "stabilizationWindowSeconds": 0, "selectPolicy": down["s"], "policies": down["p"] });
        let up = json!({ "selectPolicy": up["s"], "policies": up["p"] });
        let (behavior, now) = (behavior(up, down), begun + Duration::from_secs(100));
        let decision = normalize(&mut history, Some(&behavior), WINDOW, (1, 1000), current, recommended, now);
        (decision.replicas, decision.limit.0)
    };
    let two = |select: &str, unit: i32, percent: i32, seconds| json!({ "s": select, "p": [policy("Pods", unit, seconds), policy("Percent", percent, seconds)] });
    let any = || two("Max", 1000, 100, 15);
    let (up, down) = ("ScaleUpLimit", "ScaleDownLimit");
    assert_eq!(at(two("Max", 4, 10, 60), any(), &[], 10, 500), (14, up));
    assert_eq!(at(two("Min", 4, 10, 60), any(), &[], 10, 500), (11, up));
    assert_eq!(at(two("Disabled", 4, 10, 60), any(), &[], 10, 500), (10, up));
    assert_eq!(at(two("Max", 4, 1, 60), any(), &[(41, 3)], 13, 500), (14, up), "three were added already");
    assert_eq!(at(two("Max", 4, 1, 60), any(), &[(40, 3)], 13, 500), (17, up), "a minute ago");
    assert_eq!(
        at(two("Max", 4, 1, 60), any(), &[(90, 9)], 19, 500),
        (19, up),
        "earlier events are not undone"
    );
    assert_eq!(at(two("Max", 4, 1, 60), any(), &[(80, 9), (90, -9)], 10, 500), (14, up));
    assert_eq!(at(any(), two("Max", 4, 10, 60), &[], 100, 1), (90, down));
    assert_eq!(at(any(), two("Min", 4, 10, 60), &[], 100, 1), (96, down));
    assert_eq!(at(any(), two("Disabled", 4, 10, 60), &[], 100, 1), (100, down));
    assert_eq!(at(any(), two("Min", 4, 10, 60), &[(99, -3)], 97, 1), (96, down));
    assert_eq!(at(any(), any(), &[], 100, 7), (7, "DesiredWithinRange"));
}

#[test]
fn the_history_is_bounded() {
    let (mut history, now) = (History::default(), Instant::now());
    for recommended in 0..5000 {
        normalize(&mut history, None, WINDOW, (1, 9), 5, recommended, now);
    }
    assert_eq!(history.recommendations.len(), MAX_HISTORY);
    normalize(&mut history, None, WINDOW, (1, 9), 5, 5, now + MAX_WINDOW * 2);
    assert_eq!(history.recommendations.len(), 1);
}

fn any_rules() -> impl Strategy<Value = Value> {
    let unit = prop_oneof![Just("Pods"), Just("Percent")];
    let policy =
        (unit, 1..500i32, 1..1800u32).prop_map(|(unit, value, seconds)| policy(unit, value, seconds));
    let select = prop_oneof![Just("Max"), Just("Min"), Just("Disabled")];
    (select, prop::collection::vec(policy, 1..4), prop::option::of(0..3600u32)).prop_map(
        |(select, policies, window)| {
            json!({ "selectPolicy": select, "policies": policies, "stabilizationWindowSeconds": window })
        },
    )
}

proptest! {
    /// For all recommendations and rules, the replicas stay within their bounds.
    #[test]
    fn replicas_stay_within_their_bounds(
        rules in prop::option::of((any_rules(), any_rules())),
        (min, more, begin) in (1..50i32, 0..100i32, 0..100i32),
        recommendations in prop::collection::vec((any::<i32>(), 0..600u64), 1..30),
    ) {
        let max = min + more;
        let behavior = rules.map(|(up, down)| behavior(up, down));
        let (mut history, mut now) = (History::default(), Instant::now());
        let mut current = (min + begin).min(max);
        for (recommended, pause) in recommendations {
            now += Duration::from_secs(pause);
            history.record_initial(current, now);
            let decision = normalize(&mut history, behavior.as_ref(), WINDOW, (min, max), current, recommended, now);
            prop_assert!((min..=max).contains(&decision.replicas), "{decision:?}");
            prop_assert!(decision.replicas >= current || recommended < current, "no scale-down was recommended");
            // Without a behavior the highest recent recommendation applies, on a scale-up too.
            let grows = decision.replicas > current && behavior.is_some();
            prop_assert!(!grows || recommended > current, "no scale-up was recommended");
            history.record_scale_event(decision.replicas - current, now);
            current = decision.replicas;
        }
    }
}
