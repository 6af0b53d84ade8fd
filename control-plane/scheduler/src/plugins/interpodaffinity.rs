//! What the pods around say about a new one: who must be near, who must not, and how evenly
//! they are spread. It is counted once for each pod, and then looked up for each node.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::state::{Node, State};
use super::wish::{Spread, Term, Wish};

const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// Pods by the value of a label of their nodes.
type Counts = HashMap<String, i64>;

/// What is around.
#[derive(Debug, Default)]
pub(super) struct Around {
    /// For each term of the pod: where those are that must be near.
    near: Vec<(String, Counts)>,
    /// Nobody is there that the pod wants to be near, and it is such a one itself.
    first: bool,
    /// Labels and values of places that the pod itself avoids.
    apart: HashSet<(String, String)>,
    /// The same where pods that are there do not want it.
    unwelcome: HashSet<(String, String)>,
    spread: Vec<(Spread, Counts, i64)>,
    likes: HashMap<(String, String), i64>,
    /// Pods of the same controller, where nothing is said about their spread.
    siblings: [Counts; 2],
}

fn value(node: &Node, topology: &str) -> Option<String> {
    node.label(topology).map(str::to_owned)
}

impl Around {
    pub(super) fn of(pod: &Wish, state: &State) -> Around {
        let mut around = Around::default();
        let near: Vec<Counts> = pod.near.iter().map(|term| count(state, term)).collect();
        around.first = near.iter().all(HashMap::is_empty) && pod.near.iter().all(|term| term.selects(pod));
        around.near = pod.near.iter().map(|term| term.topology.clone()).zip(near).collect();
        for term in &pod.apart {
            let places = count(state, term).into_keys();
            around.apart.extend(places.map(|value| (term.topology.clone(), value)));
        }
        for (weight, term) in &pod.likes {
            for (value, pods) in count(state, term) {
                *around.likes.entry((term.topology.clone(), value)).or_default() += weight * pods;
            }
        }
        for node in state.real().filter(|_| !state.shy.is_empty()) {
            for other in node.pods.values() {
                for term in other.apart.iter().filter(|term| term.selects(pod)) {
                    around
                        .unwelcome
                        .extend(value(node, &term.topology).map(|value| (term.topology.clone(), value)));
                }
            }
        }
        around.spread = pod.spread.iter().map(|spread| spread_of(pod, spread, state)).collect();
        if let (true, Some(own)) = (pod.spread.is_empty(), &pod.controller) {
            for node in state.real() {
                let same =
                    node.pods.values().filter(|other| other.controller.as_ref() == Some(own)).count() as i64;
                for (counts, topology) in around.siblings.iter_mut().zip([HOSTNAME, ZONE]) {
                    if let Some(value) = value(node, topology) {
                        *counts.entry(value).or_default() += same;
                    }
                }
            }
        }
        around
    }

    /// Why a pod cannot be on a node.
    pub(super) fn refuses(&self, pod: &Wish, node: &Node) -> Option<&'static str> {
        let is_in = |places: &HashSet<(String, String)>| {
            places.iter().any(|(topology, value)| node.label(topology) == Some(value))
        };
        for (spread, counts, least) in self.spread.iter().filter(|(spread, ..)| spread.must) {
            let Some(value) = node.label(&spread.topology) else {
                return Some("node(s) didn't match pod topology spread constraints (missing required label)");
            };
            let own = i64::from(spread.selects(pod, pod));
            if counts.get(value).copied().unwrap_or(0) + own - least > spread.skew {
                return Some("node(s) didn't match pod topology spread constraints");
            }
        }
        if is_in(&self.unwelcome) {
            return Some("node(s) didn't satisfy existing pods anti-affinity rules");
        }
        let has = |(topology, counts): &(String, Counts)| {
            node.label(topology).is_some_and(|value| self.first || counts.contains_key(value))
        };
        if !self.near.iter().all(has) {
            return Some("node(s) didn't match pod affinity rules");
        }
        is_in(&self.apart).then_some("node(s) didn't match pod anti-affinity rules")
    }

    /// How crowded a node's surroundings are with pods of the same kind: less is better.
    pub(super) fn crowd(&self, node: &Node) -> i64 {
        let at = |counts: &Counts, topology: &str| {
            node.label(topology).and_then(|value| counts.get(value)).copied().unwrap_or(0)
        };
        let wanted = self.spread.iter().filter(|(spread, ..)| !spread.must);
        let wanted: i64 = wanted.map(|(spread, counts, _)| at(counts, &spread.topology)).sum();
        let [hosts, zones] = &self.siblings;
        wanted + at(hosts, HOSTNAME) + at(zones, ZONE)
    }

    /// How much the pod likes those that are near a node.
    pub(super) fn company(&self, node: &Node) -> i64 {
        let near = self.likes.iter().filter(|((topology, value), _)| node.label(topology) == Some(value));
        near.map(|(_, weight)| weight).sum()
    }
}

/// The pods that a term selects, by place.
fn count(state: &State, term: &Term) -> Counts {
    let mut counts = Counts::new();
    for node in state.real() {
        let pods = node.pods.values().filter(|pod| term.selects(pod)).count() as i64;
        if let (true, Some(value)) = (pods > 0, value(node, &term.topology)) {
            *counts.entry(value).or_default() += pods;
        }
    }
    counts
}

/// The pods that count for a spread, by place, and the fewest of them at one.
fn spread_of(pod: &Wish, spread: &Spread, state: &State) -> (Spread, Counts, i64) {
    let mut counts = Counts::new();
    // Places where the pod cannot be do not count.
    for node in state.real().filter(|node| pod.allows(&node.name, &node.labels())) {
        if let Some(value) = value(node, &spread.topology) {
            let pods = node.pods.values().filter(|other| spread.selects(pod, other)).count() as i64;
            *counts.entry(value).or_default() += pods;
        }
    }
    let enough = counts.len() as i64 >= spread.domains;
    let least = if enough { counts.values().min().copied().unwrap_or(0) } else { 0 };
    (spread.clone(), counts, least)
}

/// Why nodes were refused, and how many for each reason.
pub(super) type Reasons = BTreeMap<String, usize>;
