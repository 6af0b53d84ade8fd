//! Chooses the pods that make room for a critical one.
//!
//! Upstream: `pkg/kubelet/preemption`.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_kube::core::Pod;
use skiff_kube::pod::{Qos, qos, requests, spec};
use skiff_kube::{Quantity, quantity};

use super::{Candidate, admit};
use crate::state::{is_critical, is_static};

/// By resource; CPU in millicores.
type Amounts = BTreeMap<String, i64>;
/// A pod, and what it holds.
type Holder<'a> = (&'a Arc<Pod>, Amounts);

fn amount(resource: &str, quantity: &Quantity) -> i64 {
    if resource == "cpu" { quantity::milli_value(quantity) } else { quantity::value(quantity) }
}

fn amounts(pod: &Pod) -> Amounts {
    let requests = requests(pod);
    let amounts = requests.iter().map(|(resource, quantity)| (resource.clone(), amount(resource, quantity)));
    amounts.chain([("pods".to_owned(), 1)]).collect()
}

fn held(holder: &Holder<'_>, resource: &str) -> i64 {
    holder.1.get(resource).copied().unwrap_or(0)
}

/// What is still short without some pods.
fn without(mut shortage: Amounts, holders: &[Holder<'_>]) -> Amounts {
    shortage.retain(|resource, short| {
        *short = holders.iter().map(|holder| held(holder, resource)).fold(*short, i64::saturating_sub);
        *short > 0
    });
    shortage
}

/// The pods without which a critical one is admitted; `None` if there are no such.
pub(crate) fn victims(candidate: &Candidate<'_>) -> Option<Vec<Arc<Pod>>> {
    let pod = Some(candidate.pod).filter(|pod| is_critical(pod))?;
    let mut holders: Vec<Holder<'_>> = candidate.others.iter().map(|other| (other, amounts(other))).collect();
    let short =
        amounts(pod).into_iter().filter(|(_, wanted)| *wanted > 0).filter_map(|(resource, wanted)| {
            let capacity = amount(&resource, candidate.allocatable(&resource)?);
            let needed =
                holders.iter().map(|holder| held(holder, &resource)).fold(wanted, i64::saturating_add);
            Some((resource, needed.saturating_sub(capacity)))
        });
    let shortage: Amounts = short.collect();
    holders.retain(|(other, _)| {
        !is_critical(other) || (!is_static(other) && spec(other).priority < spec(pod).priority)
    });
    let victims = choose(&shortage, holders)?;
    let mut others = candidate.others.to_vec();
    others.retain(|other| !victims.iter().any(|victim| Arc::ptr_eq(victim, other)));
    admit(&Candidate { others: &others, runtime: candidate.runtime.clone(), ..*candidate }).ok()?;
    Some(victims)
}

/// A class loses only what all pods of the lower classes cannot make up for. Within it, the pod that comes closest to
/// the shortage goes first, and of equals the smaller.
fn choose(shortage: &Amounts, mut holders: Vec<Holder<'_>>) -> Option<Vec<Arc<Pod>>> {
    let mut victims = Vec::new();
    for class in [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort] {
        let mut members: Vec<_> = holders.extract_if(.., |holder| qos(holder.0) == class).collect();
        members.sort_by_key(|holder| (held(holder, "memory"), held(holder, "cpu")));
        loop {
            let left = without(without(shortage.clone(), &holders), &victims);
            if left.is_empty() {
                break;
            }
            let distances = members.iter().map(|holder| distance(&left, holder)).enumerate();
            let (closest, _) = distances.min_by(|one, other| one.1.total_cmp(&other.1))?;
            victims.push(members.remove(closest));
        }
    }
    Some(victims.into_iter().map(|holder| holder.0.clone()).collect())
}

fn distance(shortage: &Amounts, holder: &Holder<'_>) -> f64 {
    let left = shortage.iter().map(|(resource, short)| 1.0 - held(holder, resource) as f64 / *short as f64);
    left.map(|fraction| fraction.max(0.0).powi(2)).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{requesting, with_candidate};
    use super::*;
    use crate::testing::pod;

    #[test]
    fn only_a_critical_pod_preempts_and_only_if_it_then_runs() {
        let critical = 2_000_000_000;
        for (priority, cpu, disk, expected) in [
            (critical, "400m", "ssd", Some(0)),
            (critical, "1", "ssd", Some(1)),
            (critical, "2", "ssd", None),
            (critical, "1", "hdd", None),
            (1000, "1", "ssd", None),
        ] {
            let mut spec = requesting(json!({"cpu": cpu}));
            (spec["priority"], spec["nodeSelector"]) = (json!(priority), json!({"disk": disk}));
            assert_eq!(
                with_candidate(spec, Default::default(), victims).map(|all| all.len()),
                expected,
                "{cpu}"
            );
        }
    }

    #[test]
    fn the_smallest_pods_of_the_lowest_classes_go() {
        let fixed = json!({"cpu": "5", "memory": "1"});
        let guaranteed =
            json!({"containers": [{"name": "c", "resources": {"requests": fixed, "limits": fixed}}]});
        let pods = [guaranteed, requesting(json!({"cpu": "2"})), requesting(json!({"cpu": "1"}))]
            .map(|spec| Arc::new(pod(spec)));
        for (short, expected) in [(1, vec![1]), (3, vec![2, 1]), (4, vec![5]), (6, vec![5, 1])] {
            let holders = pods.iter().map(|pod| (pod, amounts(pod))).collect();
            let chosen = choose(&Amounts::from([("cpu".to_owned(), short * 1000)]), holders).unwrap();
            assert_eq!(chosen.iter().map(|pod| amounts(pod)["cpu"] / 1000).collect::<Vec<i64>>(), expected);
        }
    }
}
