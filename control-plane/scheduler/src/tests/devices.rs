//! Which devices a ResourceClaim gets.

use serde_json::{Value, json};
use skiff_kube::{WatchEvent, resourceclaim};

use super::{PROFILE, cached, cluster, pod};
use crate::algorithm::{Cycle, Preemption, schedule_pod};
use crate::nominator::Nominator;

/// Schedules a pod for each claim, with one slice on node b1. Returns the devices of each; none if it stays pending.
fn allocate(devices: Value, claims: &[Value]) -> Vec<String> {
    let (mut cache, nominator) = (cluster(), Nominator::default());
    let object = |name: &str, spec: Value| json!({ "metadata": { "name": name, "uid": name }, "spec": spec });
    let slice = json!({
        "driver": "d.io", "nodeName": "b1", "pool": { "name": "p", "resourceSliceCount": 1 }, "devices": devices,
        "sharedCounters": [{ "name": "card", "counters": { "memory": { "value": "4" } } }],
    });
    cache.devices.slices.apply(&WatchEvent::added(cached(object("slice", slice)), 1));
    cache.devices.classes.apply(&WatchEvent::added(cached(object("gpu", json!({}))), 1));
    let mut all = Vec::new();
    for (index, devices) in claims.iter().enumerate() {
        let name = format!("c{index}");
        let mut claim = object(&name, json!({ "devices": devices }));
        claim["metadata"]["namespace"] = "a".into();
        cache.devices.claims.apply(&WatchEvent::added(cached(claim), 1));
        let pod = pod(&name, "0", json!({ "resourceClaims": [{ "name": "c", "resourceClaimName": name }] }));
        let plans = {
            let cycle = Cycle::new(&pod, &cache, &nominator, &|_| None, &PROFILE);
            schedule_pod(&cycle, &mut 0).map(|node| cycle.claim_plans(&node)).unwrap_or_default()
        };
        let results = plans.iter().flat_map(|plan| &plan.allocation).flat_map(resourceclaim::results);
        all.push(results.map(|result| result.device.as_str()).collect());
        cache.devices.reserve(&pod.uid, plans);
    }
    all
}

fn exactly(mut request: Value) -> Value {
    request["deviceClassName"] = "gpu".into();
    json!({ "requests": [{ "name": "r", "exactly": request }] })
}

fn on_buses(buses: &[i64]) -> Value {
    let named = buses.iter().enumerate();
    named
        .map(|(name, bus)| json!({ "name": name.to_string(), "attributes": { "bus": { "int": bus } } }))
        .collect()
}

#[test]
fn a_device_has_one_claim_except_for_admin_access() {
    let selector = json!({ "cel": { "expression": "device.attributes['d.io'].bus == 7" } });
    let claims = [
        json!({ "selectors": [selector] }),
        json!({ "allocationMode": "All" }),
        json!({ "count": 2 }),
        json!({}),
        json!({ "allocationMode": "All", "adminAccess": true }),
    ];
    assert_eq!(allocate(on_buses(&[1, 7, 1]), &claims.map(exactly)), ["1", "", "02", "", "012"]);
}

#[test]
fn a_selector_that_fails_on_one_node_keeps_the_pod_from_all() {
    let (mut cache, nominator) = (cluster(), Nominator::default());
    let object = |name: &str, spec: Value| json!({ "metadata": { "name": name, "uid": name }, "spec": spec });
    for (node, devices) in [("a1", on_buses(&[7])), ("b1", json!([{ "name": "bare" }]))] {
        let pool = json!({ "name": node, "resourceSliceCount": 1 });
        let slice = json!({ "driver": "d.io", "nodeName": node, "pool": pool, "devices": devices });
        cache.devices.slices.apply(&WatchEvent::added(cached(object(node, slice)), 1));
    }
    cache.devices.classes.apply(&WatchEvent::added(cached(object("gpu", json!({}))), 1));
    let selector = json!({ "cel": { "expression": "device.attributes['d.io'].bus == 7" } });
    let mut claim = object("c", json!({ "devices": exactly(json!({ "selectors": [selector] })) }));
    claim["metadata"]["namespace"] = "a".into();
    cache.devices.claims.apply(&WatchEvent::added(cached(claim), 1));
    let pod = pod("p", "0", json!({ "resourceClaims": [{ "name": "c", "resourceClaimName": "c" }] }));
    let cycle = Cycle::new(&pod, &cache, &nominator, &|_| None, &PROFILE);
    let message = schedule_pod(&cycle, &mut 0).unwrap_err().message(Preemption::Skipped);
    assert!(message.contains("CEL runtime error"), "{message}");
}

#[test]
fn the_search_backtracks_and_is_bounded() {
    let constrained = |kind: &str, count: i64| {
        let mut claim = exactly(json!({ "count": count }));
        claim["constraints"] = json!([{ kind: "d.io/bus" }]);
        [claim]
    };
    assert_eq!(allocate(on_buses(&[1, 2, 2]), &constrained("matchAttribute", 2)), ["12"]);
    assert_eq!(allocate(on_buses(&[1, 1, 2]), &constrained("distinctAttribute", 2)), ["02"]);
    let ten_buses: Vec<i64> = (0..100).map(|index| index % 10).collect();
    assert_eq!(allocate(on_buses(&ten_buses), &constrained("distinctAttribute", 11)), [""]);
    let sizes =
        [2, 1].map(|count| json!({ "name": format!("n{count}"), "deviceClassName": "gpu", "count": count }));
    let claim = json!({ "requests": [{ "name": "r", "firstAvailable": sizes }] });
    assert_eq!(allocate(on_buses(&[1, 1, 1]), &[claim.clone(), claim]), ["01", "2"]);
}

#[test]
fn counters_capacity_and_taints_limit_allocations() {
    let parts = [("a", "2"), ("whole", "4"), ("b", "2")].map(|(name, memory)| {
        json!({ "name": name, "consumesCounters": [{ "counterSet": "card", "counters": { "memory": { "value": memory } } }] })
    });
    assert_eq!(allocate(json!(parts), &[json!({ "count": 2 }), json!({})].map(exactly)), ["ab", ""]);

    let rate = json!({ "value": "6", "requestPolicy": { "validRange": { "min": "2", "step": "2" } } });
    let shared = json!([{ "name": "a", "allowMultipleAllocations": true, "capacity": { "rate": rate } }]);
    let claims =
        ["3", "3", "1", "1"].map(|rate| exactly(json!({ "capacity": { "requests": { "rate": rate } } })));
    assert_eq!(allocate(shared, &claims), ["a", "", "a", ""]);

    let tainted = json!([{ "name": "a", "taints": [{ "key": "hot", "effect": "NoSchedule" }] }]);
    let claims =
        ["cold", "hot"].map(|key| exactly(json!({ "tolerations": [{ "key": key, "operator": "Exists" }] })));
    assert_eq!(allocate(tainted, &claims), ["", "a"]);
}
