//! Circles in the graph, and their names.

use std::collections::{HashMap, HashSet, VecDeque};

use super::access::Accesses;
use super::graph::{Dependency, Edge, Sealed, Set};
use crate::check::{Kind, Verdict};

const OVERWROTE: Set = Dependency::Overwrote as Set;
const READ: Set = Dependency::Read as Set;
const MISSED: Set = Dependency::Missed as Set;
const TIME: Set = Dependency::Time as Set;

/// How many places a shortest circle is looked for from, in one knot.
const TRIES: usize = 100;

/// From the worst to the mildest: a circle counts as the first one it is found as.
const NAMES: [(Set, Kind, Kind); 6] = [
    (OVERWROTE, Kind::DirtyWrite, Kind::DirtyWrite),
    (OVERWROTE | READ, Kind::CircularFlow, Kind::CircularFlow),
    (OVERWROTE | READ | MISSED, Kind::ReadSkew, Kind::WriteSkew),
    (OVERWROTE | TIME, Kind::DirtyWriteRealtime, Kind::DirtyWriteRealtime),
    (OVERWROTE | READ | TIME, Kind::CircularFlowRealtime, Kind::CircularFlowRealtime),
    (OVERWROTE | READ | MISSED | TIME, Kind::ReadSkewRealtime, Kind::WriteSkewRealtime),
];

/// Names the circles of the graph, one for each knot that has none of a worse kind in it.
pub(super) fn find(graph: &Sealed<'_>, accesses: &Accesses<'_>, verdict: &mut Verdict) {
    if graph.knots(Set::MAX).is_empty() {
        return;
    }
    let mut named: HashSet<usize> = HashSet::new();
    for (of, one, several) in NAMES {
        for knot in graph.knots(of) {
            if knot.iter().any(|node| named.contains(node)) {
                continue;
            }
            let members: HashSet<usize> = knot.iter().copied().collect();
            let Some(circle) = shortest(graph, &members, of) else { continue };
            let missed = circle.iter().filter(|(_, edge)| edge.why == Dependency::Missed).count();
            named.extend(members.into_iter().filter(|node| *node < graph.transactions));
            let kind = if missed > 1 { several } else { one };
            tell(kind, &circle, graph, accesses, verdict);
        }
    }
}

/// A circle as the edges it takes, each with the node it comes from.
type Circle<'h> = Vec<(usize, Edge<'h>)>;

/// The shortest circle, of those with the fewest missed writes: one with a single one if there is.
fn shortest<'h>(graph: &Sealed<'h>, members: &HashSet<usize>, of: Set) -> Option<Circle<'h>> {
    let mut nodes: Vec<usize> = members.iter().copied().filter(|node| *node < graph.transactions).collect();
    nodes.sort_unstable();
    if of & MISSED != 0 {
        let inside =
            |(_, edge): &(usize, Edge<'h>)| edge.why == Dependency::Missed && members.contains(&edge.to);
        let missed = nodes.iter().flat_map(|node| graph.edges(*node).iter().map(|edge| (*node, *edge)));
        let circles = missed.filter(inside).take(TRIES).filter_map(|(from, edge)| {
            let mut circle = path(graph, members, of & !MISSED, edge.to, from)?;
            circle.push((from, edge));
            Some(circle)
        });
        if let Some(circle) = circles.min_by_key(|circle| length(graph, circle)) {
            return Some(circle);
        }
    }
    let circles = nodes.iter().take(TRIES).filter_map(|node| path(graph, members, of, *node, *node));
    circles.min_by_key(|circle| length(graph, circle))
}

/// How many transactions are in it.
fn length(graph: &Sealed<'_>, circle: &Circle<'_>) -> usize {
    circle.iter().filter(|(from, _)| *from < graph.transactions).count()
}

/// The way from one node to another one with the fewest transactions; other nodes cost nothing.
fn path<'h>(
    graph: &Sealed<'h>,
    members: &HashSet<usize>,
    of: Set,
    from: usize,
    to: usize,
) -> Option<Circle<'h>> {
    let mut came: HashMap<usize, (usize, Edge<'h>)> = HashMap::new();
    let mut done: HashSet<usize> = HashSet::new();
    let mut next = VecDeque::from([from]);
    while let Some(node) = next.pop_front() {
        if !done.insert(node) {
            continue;
        }
        for edge in graph.edges(node) {
            if edge.why as Set & of == 0 || !members.contains(&edge.to) || came.contains_key(&edge.to) {
                continue;
            }
            came.insert(edge.to, (node, *edge));
            if edge.to == to {
                return Some(back(&came, from, to));
            }
            if edge.to < graph.transactions { next.push_back(edge.to) } else { next.push_front(edge.to) }
        }
    }
    None
}

fn back<'h>(came: &HashMap<usize, (usize, Edge<'h>)>, from: usize, to: usize) -> Circle<'h> {
    let mut circle = Vec::new();
    let mut node = to;
    while let Some((before, edge)) = came.get(&node) {
        circle.push((*before, *edge));
        node = *before;
        if node == from {
            break;
        }
    }
    circle.reverse();
    circle
}

/// Puts a circle into words, without the nodes that are no transactions.
fn tell(kind: Kind, circle: &Circle<'_>, graph: &Sealed<'_>, accesses: &Accesses<'_>, verdict: &mut Verdict) {
    let mut steps: Vec<(usize, Edge<'_>)> = Vec::new();
    let begins = circle.iter().position(|(from, _)| *from < graph.transactions).unwrap_or_default();
    for (from, edge) in circle[begins..].iter().chain(&circle[..begins]) {
        if *from < graph.transactions {
            steps.push((*from, *edge));
        }
    }
    let index = |node: &usize| accesses.transactions[*node].index;
    let operations: Vec<usize> = steps.iter().map(|(from, _)| index(from)).collect();
    verdict.add(kind, operations.clone(), || {
        let mut text = String::from("these transactions form a dependency cycle:");
        for (i, (_, edge)) in steps.iter().enumerate() {
            let (one, other) = (operations[i], operations[(i + 1) % operations.len()]);
            let key = edge.key;
            text += &match edge.why {
                Dependency::Overwrote => format!(" {other} wrote {key:?} after {one} did;"),
                Dependency::Read => format!(" {other} read from {key:?} what {one} wrote;"),
                Dependency::Missed => format!(" {one} did not observe the write to {key:?} by {other};"),
                Dependency::Time => format!(" {one} completed before {other} started;"),
            };
        }
        text.pop();
        text + "."
    });
}
