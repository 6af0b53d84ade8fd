//! Random policies and labels over real pods on three nodes, compared with the model.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};
use skiff_test_support::Rng;
use skiff_testbed::{eventually, expect_eq};

use super::model::{End, allows};
use super::probe::{FENCE, PORTS, Prober};
use super::{create, policies};
use crate::shared;

const ROUNDS: usize = 20;
/// Valid labels that are also words of nft.
const KEYS: [&str; 2] = ["flush", "ct.state/accept"];
const VALUES: [&str; 2] = ["ruleset", "0.0.0.0-255.255.255.255"];

/// Up to `most` of something.
fn some(rng: &mut Rng, most: u64, mut make: impl FnMut(&mut Rng) -> Value) -> Value {
    (0..rng.below(most + 1)).map(|_| make(rng)).collect()
}

/// A patch that sets or removes each label.
fn labels(rng: &mut Rng) -> Value {
    let labels: Value =
        KEYS.iter().map(|key| (*key, json!(rng.chance(75).then(|| *rng.pick(&VALUES))))).collect();
    json!({"metadata": {"labels": labels}})
}

fn selector(rng: &mut Rng) -> Value {
    let (key, value) = (*rng.pick(&KEYS), *rng.pick(&VALUES));
    match rng.below(4) {
        0 => json!({}),
        1 => json!({"matchLabels": {key: value}}),
        2 => {
            json!({"matchExpressions": [{"key": key, "operator": rng.pick(&["In", "NotIn"]), "values": [value]}]})
        }
        _ => json!({"matchExpressions": [{"key": key, "operator": rng.pick(&["Exists", "DoesNotExist"])}]}),
    }
}

fn peer(rng: &mut Rng, addresses: &[IpAddr]) -> Value {
    match rng.below(4) {
        0 => json!({"podSelector": selector(rng)}),
        1 => json!({"namespaceSelector": selector(rng)}),
        2 => json!({"namespaceSelector": selector(rng), "podSelector": selector(rng)}),
        _ => {
            let address = *rng.pick(addresses);
            let lengths = if address.is_ipv4() { [0, 16, 24, 32] } else { [0, 56, 64, 128] };
            let cidr = IpNet::new(address, *rng.pick(&lengths)).unwrap().trunc();
            let inside = addresses.iter().map(|address| IpNet::from(*address));
            let except = inside.filter(|own| *own != cidr && cidr.contains(own) && rng.chance(30));
            json!({"ipBlock": {"cidr": cidr.to_string(), "except": except.map(|own| own.to_string()).collect::<Value>()}})
        }
    }
}

fn port(rng: &mut Rng) -> Value {
    let (protocol, number) = (*rng.pick(&["TCP", "UDP", "TCP", "UDP", "SCTP"]), *rng.pick(&PORTS));
    match rng.below(5) {
        0 => json!({"protocol": protocol}),
        1 => json!({"port": number}),
        2 => json!({"protocol": protocol, "port": number - 1, "endPort": number}),
        _ => json!({"protocol": protocol, "port": rng.pick(&["accept", "drop"])}),
    }
}

fn policy(rng: &mut Rng, addresses: &[IpAddr]) -> Value {
    let types = [&["Ingress"][..], &["Egress"], &["Ingress", "Egress"]];
    let mut spec = json!({"podSelector": selector(rng), "policyTypes": rng.pick(&types)});
    for (rules, peers) in [("ingress", "from"), ("egress", "to")] {
        spec[rules] = some(
            rng,
            3,
            |rng| json!({peers: some(rng, 3, |rng| peer(rng, addresses)), "ports": some(rng, 2, port)}),
        );
    }
    spec
}

#[test]
fn connections_agree_with_a_model_of_the_api() {
    let seed = Rng::seed_from_env("SKIFF_SEED");
    println!("SKIFF_SEED={seed}");
    let (mut rng, cluster) = (Rng::new(seed), shared::vxlan());
    let namespaces = [cluster.namespace("policy-x"), cluster.namespace("policy-y")];
    let mut places = Vec::new();
    for (index, ns) in namespaces.iter().enumerate() {
        for node in cluster.nodes() {
            // The same names stand for other ports in each pod.
            let ports = [("accept", "TCP"), ("drop", "UDP")]
                .map(|(name, protocol)| json!({"name": name, "protocol": protocol, "containerPort": rng.pick(&PORTS)}));
            ns.create_pod(
                &node.name(),
                &json!({"nodeName": node.name(), "containers": [{"ports": ports}]}).to_string(),
            );
            places.push((index, node.name()));
        }
    }
    let probers: Vec<_> =
        places.iter().map(|(ns, name)| Prober::new(&namespaces[*ns].wait_ready(name))).collect();
    let addresses: Vec<IpAddr> = probers.iter().flat_map(|prober| prober.addresses.clone()).collect();
    let count = places.len();
    let pairs =
        || (0..count).flat_map(|from| (0..count).filter(move |to| *to != from).map(move |to| (from, to)));

    let mut outcomes = [0; 2];
    for round in 0..ROUNDS {
        let labelled = namespaces.each_ref().map(|ns| {
            ns.api.delete(&policies(ns));
            ns.api.patch(&format!("/api/v1/namespaces/{}", ns.name), &labels(&mut rng))
        });
        let relabel = |(ns, name): &(usize, String)| {
            cluster.api.patch(&namespaces[*ns].path(&format!("pods/{name}")), &labels(&mut rng))
        };
        let pods: Vec<Value> = places.iter().map(relabel).collect();
        let mut specs = Vec::new();
        for index in 0..=rng.below(4) {
            let (ns, spec) = (rng.pick(&namespaces), policy(&mut rng, &addresses));
            // It isolates the same pods, and allows nothing but the fence.
            let mut fence = spec.clone();
            fence["ingress"] = json!([{"ports": [{"protocol": "UDP", "port": FENCE}]}]);
            fence["egress"] = fence["ingress"].clone();
            create(ns, &format!("fence-{index}"), fence);
            create(ns, &format!("random-{index}"), spec.clone());
            specs.push((ns.name.as_str(), spec));
        }
        let what = format!("round {round} of seed {seed} is as the model says for {}", json!(specs));
        let seen = eventually(&what, || {
            let mut seen = Vec::new();
            for ((from, to), family) in pairs().flat_map(|pair| [(pair, 0), (pair, 1)]) {
                let end = |at: usize| End {
                    pod: &pods[at],
                    namespace: &labelled[places[at].0],
                    address: probers[at].addresses[family],
                };
                let expected = PORTS.map(|port| {
                    ["TCP", "UDP"].map(|protocol| allows(&specs, end(from), end(to), protocol, port.into()))
                });
                expect_eq(probers[from].probe(&probers[to], family)?, expected).map_err(|error| {
                    format!("{:?} to {:?} at {}: {error}", places[from], places[to], end(to).address)
                })?;
                seen.extend(expected.into_iter().flatten());
            }
            Ok(seen)
        });
        seen.into_iter().for_each(|allowed| outcomes[usize::from(allowed)] += 1);
    }
    println!("{} connections were denied, {} allowed", outcomes[0], outcomes[1]);
    assert!(outcomes.iter().all(|count| *count > 0));
}
