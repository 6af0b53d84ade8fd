//! Which backend is in which slice: one that is in one stays there, so that a change of one pod
//! is a change of one slice.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::backends::Backend;

/// Backends of a slice, at most.
const MAX: usize = 100;

/// A slice as it is to be; `known` is the place of the one that is there.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Slice {
    pub(super) known: Option<usize>,
    pub(super) ports: Value,
    pub(super) endpoints: Vec<Value>,
}

/// A backend as slices hold it.
fn endpoint(backend: &Backend, zone: &dyn Fn(&str) -> Option<String>) -> Value {
    let mut endpoint = json!({
        "addresses": [backend.address],
        "conditions": {
            "ready": backend.ready,
            "serving": backend.serving,
            "terminating": backend.terminating,
        },
        "targetRef": backend.reference,
    });
    if !backend.hostname.is_empty() {
        endpoint["hostname"] = backend.hostname.clone().into();
    }
    if !backend.node.is_empty() {
        endpoint["nodeName"] = backend.node.clone().into();
        if let Some(zone) = zone(&backend.node) {
            endpoint["zone"] = zone.into();
        }
    }
    endpoint
}

/// Shares the backends among the slices that are there and as many new ones as are needed.
/// Slices that are not in the answer are not needed any more.
pub(super) fn arrange(
    known: &[Value],
    backends: &[Backend],
    zone: &dyn Fn(&str) -> Option<String>,
) -> Vec<Slice> {
    let mut by_ports: BTreeMap<String, (Value, Vec<Value>)> = BTreeMap::new();
    for backend in backends {
        let ports = Value::from(backend.ports.clone());
        let group = by_ports.entry(ports.to_string()).or_insert_with(|| (ports, Vec::new()));
        group.1.push(endpoint(backend, zone));
    }
    let mut slices: Vec<Slice> =
        by_ports.into_values().flat_map(|(ports, endpoints)| fill(known, &ports, endpoints)).collect();
    if slices.is_empty() {
        // One stays, so that clients see that there is nobody.
        let first = known.first();
        let ports = first.map_or_else(|| json!([]), |slice| slice["ports"].clone());
        slices.push(Slice { known: first.map(|_| 0), ports, endpoints: Vec::new() });
    }
    slices
}

/// The slices of all backends with the same ports.
fn fill(known: &[Value], ports: &Value, mut endpoints: Vec<Value>) -> Vec<Slice> {
    let mut slices: Vec<Slice> = Vec::new();
    for (place, slice) in known.iter().enumerate().filter(|(_, slice)| &slice["ports"] == ports) {
        let before = slice["endpoints"].as_array().into_iter().flatten();
        let before: Vec<&Value> = before.map(|endpoint| &endpoint["targetRef"]["uid"]).collect();
        let stays = |endpoint: &mut Value| before.contains(&&endpoint["targetRef"]["uid"]);
        let stay: Vec<Value> = endpoints.extract_if(.., stays).collect();
        if !stay.is_empty() {
            slices.push(Slice { known: Some(place), ports: ports.clone(), endpoints: stay });
        }
    }
    // The fullest first: few slices change, and few are made.
    slices.sort_by_key(|slice| std::cmp::Reverse(slice.endpoints.len()));
    for slice in &mut slices {
        let room = MAX.saturating_sub(slice.endpoints.len()).min(endpoints.len());
        slice.endpoints.extend(endpoints.drain(..room));
    }
    let mut unused = (0..known.len())
        .filter(|place| {
            &known[*place]["ports"] == ports && !slices.iter().any(|slice| slice.known == Some(*place))
        })
        .collect::<Vec<_>>()
        .into_iter();
    while !endpoints.is_empty() {
        let some = endpoints.drain(..endpoints.len().min(MAX)).collect();
        slices.push(Slice { known: unused.next(), ports: ports.clone(), endpoints: some });
    }
    slices
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backends(numbers: impl Iterator<Item = usize>) -> Vec<Backend> {
        let backend = |number: usize| Backend {
            address: format!("10.0.0.{number}"),
            ready: true,
            serving: true,
            terminating: false,
            node: String::new(),
            hostname: String::new(),
            reference: json!({ "uid": number }),
            ports: vec![json!({ "port": 80 })],
        };
        numbers.map(backend).collect()
    }

    fn kept(slices: &[Slice]) -> Vec<Value> {
        slices.iter().map(|slice| json!({ "ports": slice.ports, "endpoints": slice.endpoints })).collect()
    }

    #[test]
    fn a_change_of_one_pod_changes_one_slice() {
        let none = |_: &str| None;
        let first = arrange(&[], &backends(0..250), &none);
        assert_eq!(first.iter().map(|slice| slice.endpoints.len()).collect::<Vec<_>>(), [100, 100, 50]);
        let known = kept(&first);
        let later = arrange(&known, &backends((1..250).chain([300])), &none);
        let changed = |slice: &&Slice| {
            slice.known.is_none_or(|place| known[place]["endpoints"] != Value::from(slice.endpoints.clone()))
        };
        assert_eq!(
            later.iter().filter(changed).count(),
            1,
            "the one that lost a backend has got the new one"
        );
        assert_eq!(later.iter().map(|slice| slice.endpoints.len()).sum::<usize>(), 250);
        let nobody = arrange(&known, &[], &none);
        assert_eq!((nobody.len(), nobody[0].known, nobody[0].endpoints.len()), (1, Some(0), 0));
    }
}
