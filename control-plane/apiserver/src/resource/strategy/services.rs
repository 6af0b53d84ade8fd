//! Validation of Services, and the allocated fields that an update preserves.
//!
//! Upstream: `pkg/registry/core/service`.

use std::collections::HashSet;

use serde_json::Value;

use super::pods::{PORT, is_port, items, named};
use crate::error::Cause;
use crate::object;

const KINDS: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
/// The fields that hold a Service's ClusterIP and its families.
const ADDRESS: [&str; 4] = ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"];

fn kind(service: &Value) -> &str {
    object::text(service, "spec.type")
}

fn has_address(service: &Value) -> bool {
    kind(service) != "ExternalName"
}

fn is_outside(service: &Value) -> bool {
    matches!(kind(service), "NodePort" | "LoadBalancer")
}

/// Whether the Service has NodePorts.
fn is_on_nodes(service: &Value) -> bool {
    is_outside(service) && service["spec"]["allocateLoadBalancerNodePorts"] != false
}

/// Preserves allocated values that an update omits, and drops those that the new type does not use.
pub(super) fn update(new: &mut Value, old: &Value) {
    match (has_address(old), has_address(new)) {
        (true, true) => {
            for field in ADDRESS {
                let missing = new["spec"].get(field).is_none_or(|value| value.is_null() || value == "");
                if let (true, Some(kept)) = (missing, old["spec"].get(field)) {
                    new["spec"][field] = kept.clone();
                }
            }
        }
        (true, false) => forget(new, old, &ADDRESS),
        _ => {}
    }
    match (is_on_nodes(old), is_on_nodes(new)) {
        (true, true) => keep_ports(new, old),
        (true, false) => forget_ports(new, old),
        _ => {}
    }
    if kind(old) == "LoadBalancer" && kind(new) != "LoadBalancer" {
        forget(new, old, &["allocateLoadBalancerNodePorts", "loadBalancerClass", "healthCheckNodePort"]);
    }
    if is_outside(old) && !is_outside(new) {
        forget(new, old, &["externalTrafficPolicy"]);
    }
}

/// Removes the fields that are unchanged.
fn forget(new: &mut Value, old: &Value, fields: &[&str]) {
    let Some(spec) = new["spec"].as_object_mut() else { return };
    for field in fields {
        if spec.get(*field) == old["spec"].get(field) {
            spec.shift_remove(*field);
        }
    }
}

fn ports(service: &mut Value) -> impl Iterator<Item = &mut Value> {
    service["spec"]["ports"].as_array_mut().into_iter().flatten()
}

fn on_node(port: &Value) -> Option<i64> {
    port["nodePort"].as_i64().filter(|number| *number != 0)
}

/// A port without a `nodePort` keeps that of the old port of the same name.
fn keep_ports(new: &mut Value, old: &Value) {
    let used: Vec<i64> = items(&new["spec"]["ports"]).filter_map(|(_, port)| on_node(port)).collect();
    for port in ports(new).filter(|port| on_node(port).is_none()) {
        let name = object::text(port, "name").to_owned();
        let same = items(&old["spec"]["ports"]).find(|(_, port)| object::text(port, "name") == name);
        if let Some(number) = same.and_then(|(_, port)| on_node(port)).filter(|number| !used.contains(number))
        {
            port["nodePort"] = number.into();
        }
    }
}

fn forget_ports(new: &mut Value, old: &Value) {
    let before: Vec<i64> = items(&old["spec"]["ports"]).filter_map(|(_, port)| on_node(port)).collect();
    for port in ports(new).filter(|port| on_node(port).is_some_and(|number| before.contains(&number))) {
        port.as_object_mut().map(|port| port.shift_remove("nodePort"));
    }
}

/// Validates a Service, which needs ports unless it is headless or an ExternalName.
pub(super) fn validate(service: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = Vec::new();
    let (spec, kind) = (&service["spec"], kind(service));
    if !KINDS.contains(&kind) {
        causes.push(Cause::unsupported("spec.type", kind, &KINDS));
    }
    let headless = object::text(spec, "clusterIP") == "None";
    if items(&spec["ports"]).next().is_none() && has_address(service) && !headless {
        causes.push(Cause::required("spec.ports", ""));
    }
    if !has_address(service) && object::text(spec, "externalName").is_empty() {
        causes.push(Cause::required("spec.externalName", ""));
    }
    let affinity = object::text(spec, "sessionAffinity");
    if !["", "None", "ClientIP"].contains(&affinity) {
        causes.push(Cause::unsupported("spec.sessionAffinity", affinity, &["ClientIP", "None"]));
    }
    causes.extend(validate_ports(service));
    if let Some(old) = old {
        let (before, after) = (object::text(old, "spec.clusterIP"), object::text(spec, "clusterIP"));
        if !before.is_empty() && before != after && has_address(service) {
            causes.push(Cause::invalid("spec.clusterIP", &after.into(), "field is immutable"));
        }
    }
    causes
}

fn validate_ports(service: &Value) -> Vec<Cause> {
    let ports = &service["spec"]["ports"];
    // A single port needs no name.
    let is_alone = items(ports).count() == 1 && object::text(&ports[0], "name").is_empty();
    let mut causes = if is_alone { Vec::new() } else { named(ports, "spec.ports", &mut HashSet::new()) };
    for (index, port) in items(ports) {
        let field = |name: &str| format!("spec.ports[{index}].{name}");
        if !is_port(&port["port"]) {
            causes.push(Cause::invalid(field("port"), &port["port"], PORT));
        }
        if kind(service) == "ClusterIP" && on_node(port).is_some() {
            causes.push(Cause::forbidden(field("nodePort"), "may not be used when `type` is 'ClusterIP'"));
        }
    }
    causes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_of_another_type_has_nothing_left_of_the_old_one() {
        let old = json!({ "spec": {
            "type": "NodePort", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"],
            "externalTrafficPolicy": "Cluster", "ports": [{ "name": "a", "port": 80, "nodePort": 30_000 }],
        } });
        let of_type = |kind: &str| {
            let mut new = old.clone();
            new["spec"]["type"] = kind.into();
            update(&mut new, &old);
            new["spec"].clone()
        };
        let ports = json!([{ "name": "a", "port": 80 }]);
        assert_eq!(of_type("ExternalName"), json!({ "type": "ExternalName", "ports": ports }));
        let inside = of_type("ClusterIP");
        assert_eq!((&inside["ports"], &inside["clusterIP"]), (&ports, &json!("10.0.0.1")));
        assert!(inside.get("externalTrafficPolicy").is_none());
    }

    #[test]
    fn a_port_stays_where_it_is_on_nodes() {
        let port = |name: &str, number: i64| json!({ "name": name, "port": 80, "nodePort": number });
        let of = |ports: Value| json!({ "spec": { "type": "NodePort", "ports": ports } });
        let mut new = of(json!([{ "name": "b", "port": 81 }, { "name": "c" }, port("d", 30_000)]));
        update(&mut new, &of(json!([port("a", 30_000), port("b", 30_001), port("c", 30_000)])));
        let numbers: Vec<Value> = ports(&mut new).map(|port| port["nodePort"].take()).collect();
        assert_eq!(numbers, [json!(30_001), Value::Null, json!(30_000)]);
    }

    #[test]
    fn several_ports_have_names() {
        let fields = |spec: Value| {
            validate(&json!({ "spec": spec }), None).into_iter().map(|cause| cause.field).collect::<Vec<_>>()
        };
        let nothing: [&str; 0] = [];
        assert_eq!(fields(json!({ "type": "ClusterIP", "ports": [{ "port": 80 }] })), nothing);
        let two = json!([{ "port": 80, "name": "a" }, { "port": 0, "nodePort": 30_000 }]);
        let wrong = ["spec.ports[1].name", "spec.ports[1].port", "spec.ports[1].nodePort"];
        assert_eq!(fields(json!({ "type": "ClusterIP", "ports": two })), wrong);
        assert_eq!(fields(json!({ "type": "ExternalName" })), ["spec.externalName"]);
    }
}
