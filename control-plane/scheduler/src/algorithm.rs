//! Which node a pod gets: first those that it cannot be on are left out, then the others are
//! weighed. The rules and weights are upstream's defaults.

use std::sync::Arc;

use super::around::{Around, Reasons};
use super::state::{Node, State};
use super::wish::Wish;
use crate::placement::{Effect, Taint, Toleration, first_untolerated};

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Of large clusters a part of the nodes is weighed: at least so many.
const ENOUGH: usize = 100;
/// An image counts from the first size on, and not more beyond the second.
const IMAGE_BYTES: (i64, i64) = (23 << 20, 1000 << 20);

/// Pods that were promised a place, and where.
pub(super) type Promised = std::collections::HashMap<String, (String, Arc<Wish>)>;

/// Why a node cannot take a pod. `soft` says that it could if others went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) why: Vec<String>,
    pub(super) soft: bool,
}

fn hard(why: impl Into<String>) -> Option<Refusal> {
    Some(Refusal { why: vec![why.into()], soft: false })
}

/// Why a node cannot take a pod, by what is known of both alone.
fn refuses_always(pod: &Wish, node: &Node) -> Option<Refusal> {
    let tolerations = pod.tolerations();
    let closed = Taint::new(UNSCHEDULABLE, Effect::NoSchedule);
    if node.closed && !tolerations.iter().any(|toleration: &Toleration| toleration.bears(&closed)) {
        return hard("node(s) were unschedulable");
    }
    if let Some(taint) =
        first_untolerated(&node.taints, tolerations, &[Effect::NoSchedule, Effect::NoExecute])
    {
        let value = taint.value.as_deref().unwrap_or_default();
        return hard(format!("node(s) had untolerated taint {{{}: {value}}}", taint.key));
    }
    match pod.allows(&node.name, &node.labels()) {
        true => None,
        false => hard("node(s) didn't match Pod's node affinity/selector"),
    }
}

/// Why a node has no room for a pod.
pub(super) fn refuses_now(pod: &Wish, node: &Node) -> Option<Refusal> {
    let soft = |why| Some(Refusal { why, soft: true });
    let taken = |port| node.pods.values().any(|other| other.ports.iter().any(|own| own.clashes(port)));
    if pod.ports.iter().any(taken) {
        return soft(vec!["node(s) didn't have free ports for the requested pod ports".to_owned()]);
    }
    let mut lacking: Vec<String> =
        pod.resources.lacking(&node.has, &node.used).map(|name| format!("Insufficient {name}")).collect();
    if node.pods.len() as i64 >= node.has.get("pods") {
        lacking.insert(0, "Too many pods".to_owned());
    }
    if lacking.is_empty() { None } else { soft(lacking) }
}

/// A node with the pods that were promised a place there before this one.
pub(super) fn with_promised<'a>(
    pod: &Wish,
    node: &'a Node,
    promised: &Promised,
) -> std::borrow::Cow<'a, Node> {
    let first = |other: &&(String, Arc<Wish>)| {
        other.0 == node.name && other.1.priority >= pod.priority && other.1.uid != pod.uid
    };
    let mut others = promised.values().filter(first).peekable();
    if others.peek().is_none() {
        return std::borrow::Cow::Borrowed(node);
    }
    let mut node = node.clone();
    others.for_each(|(_, other)| node.add(other.clone()));
    std::borrow::Cow::Owned(node)
}

/// What came of the search for a node.
#[derive(Debug)]
pub(super) enum Choice {
    Node(String),
    /// None can take the pod; these could if others went.
    None(Reasons, Vec<String>),
}

/// Chooses a node. `turn` is where to begin, so that in large clusters each has its turn.
pub(super) fn choose(pod: &Wish, state: &State, promised: &Promised, turn: &mut usize) -> Choice {
    let nodes: Vec<&Node> = state.real().collect();
    let around = Around::of(pod, state);
    let enough = enough(nodes.len());
    let (mut fitting, mut reasons, mut soft) = (Vec::new(), Reasons::new(), Vec::new());
    let start = if nodes.is_empty() { 0 } else { *turn % nodes.len() };
    for node in nodes[start..].iter().chain(&nodes[..start]) {
        *turn += 1;
        let refusal = refuses_always(pod, node)
            .or_else(|| refuses_now(pod, &with_promised(pod, node, promised)))
            .or_else(|| around.refuses(pod, node).and_then(hard));
        match refusal {
            None => fitting.push(*node),
            Some(refusal) => {
                refusal.why.into_iter().for_each(|why| *reasons.entry(why).or_default() += 1);
                if refusal.soft {
                    soft.push(node.name.clone());
                }
            }
        }
        if fitting.len() >= enough {
            break;
        }
    }
    match best(pod, &around, &fitting) {
        Some(node) => Choice::Node(node.name.clone()),
        None => Choice::None(reasons, soft),
    }
}

/// How many nodes that fit are enough to choose from.
fn enough(nodes: usize) -> usize {
    let percent = 50usize.saturating_sub(nodes / 125).max(5);
    (nodes * percent / 100).max(ENOUGH)
}

fn best<'a>(pod: &Wish, around: &Around, fitting: &[&'a Node]) -> Option<&'a Node> {
    if fitting.len() < 2 {
        return fitting.first().copied();
    }
    let shares = |score: &dyn Fn(&Node) -> i64, good: bool| {
        shares(fitting.iter().map(|node| score(node)).collect(), good)
    };
    let unwanted = |node: &Node| {
        let taints = node.taints.iter().filter(|taint| taint.effect == Effect::PreferNoSchedule);
        taints.filter(|taint| !pod.tolerations().iter().any(|toleration| toleration.bears(taint))).count()
            as i64
    };
    let parts = [
        (3, shares(&unwanted, false)),
        (2, shares(&|node| pod.weight(&node.name, &node.labels()), true)),
        (2, shares(&|node| around.crowd(node), false)),
        (2, shares(&|node| around.company(node), true)),
        (1, fitting.iter().map(|node| free(pod, node)).collect()),
        (1, fitting.iter().map(|node| balance(pod, node)).collect()),
        (1, fitting.iter().map(|node| images(pod, node)).collect()),
    ];
    let score = |index: usize| parts.iter().map(|(weight, scores)| weight * scores[index]).sum::<i64>();
    // Of equal ones any: always the first would fill one after the other.
    let best = (0..fitting.len()).max_by_key(|index| (score(*index), rand::random::<u32>()))?;
    Some(fitting[best])
}

/// Scores as shares of the best one, 0 to 100.
fn shares(scores: Vec<i64>, good: bool) -> Vec<i64> {
    let (least, most) =
        (scores.iter().min().copied().unwrap_or(0), scores.iter().max().copied().unwrap_or(0));
    let share = |score: i64| match most - least {
        0 => {
            if good {
                0
            } else {
                100
            }
        }
        range if good => (score - least) * 100 / range,
        range => (most - score) * 100 / range,
    };
    scores.into_iter().map(share).collect()
}

/// Parts of processor and memory that are used with the pod, in thousandths.
fn parts(pod: &Wish, node: &Node) -> [i64; 2] {
    ["cpu", "memory"].map(|name| match node.has.get(name) {
        0 => 1000,
        has => {
            (node.about.get(name).saturating_add(pod.about.get(name)).saturating_mul(1000) / has).min(1000)
        }
    })
}

/// More is better where more is free.
fn free(pod: &Wish, node: &Node) -> i64 {
    parts(pod, node).iter().map(|part| (1000 - part) / 10).sum::<i64>() / 2
}

/// More is better where processor and memory are used alike.
fn balance(pod: &Wish, node: &Node) -> i64 {
    let [cpu, memory] = parts(pod, node);
    (1000 - (cpu - memory).abs() / 2) / 10
}

/// More is better where the images are there already.
fn images(pod: &Wish, node: &Node) -> i64 {
    let size = |image: &String| node.images.get(image).copied().unwrap_or(0);
    let total: i64 = pod.images.iter().map(size).fold(0, i64::saturating_add);
    let most = IMAGE_BYTES.1 * pod.images.len().max(1) as i64;
    (total.clamp(IMAGE_BYTES.0, most) - IMAGE_BYTES.0) * 100 / (most - IMAGE_BYTES.0)
}
