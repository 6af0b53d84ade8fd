//! Whether a running pod gets the resources that its spec now asks for. Upstream: `pkg/kubelet/allocation`.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use skiff_kube::core::{Container, Pod};
use skiff_kube::pod::{Qos, containers, qos, requests, spec};
use skiff_kube::{Object, conditions, quantity};

use super::{Candidate, Rejection};
use crate::state::ResizePending;

/// Whether a pod asks for other resources than are allocated to it.
pub(crate) fn is_requested(allocated: &Pod, desired: &Pod) -> bool {
    spec(allocated).resources != spec(desired).resources
        || containers(allocated).zip(containers(desired)).any(|(old, new)| old.resources != new.resources)
}

pub(crate) fn admit(candidate: &Candidate<'_>) -> Result<(), ResizePending> {
    candidate.check_resources().map_err(|rejection| match rejection {
        Rejection::OutOf { resource, requested, capacity, .. } if requested > capacity => ResizePending {
            reason: "Infeasible",
            message: format!(
                "Node didn't have enough capacity: {resource}, requested: {requested}, capacity: {capacity}"
            ),
        },
        rejection => ResizePending { reason: "Deferred", message: rejection.to_string() },
    })
}

/// A pod that holds resources of the node.
pub(crate) struct Holder {
    /// With the resources that it holds.
    pub(crate) allocated: Arc<Pod>,
    /// As its source has it.
    pub(crate) desired: Arc<Pod>,
}

impl Holder {
    /// The lowest comes first: what needs no more room, then by priority, by class, and by how long it has waited.
    fn rank(&self) -> impl Ord + use<> {
        let pod = &*self.desired;
        let (old, new) = (requests(&self.allocated), requests(pod));
        let grows =
            new.iter().any(|(name, new)| quantity::nanos(new) > old.get(name).map_or(0, quantity::nanos));
        let pending =
            pod.status.as_ref().and_then(|status| conditions::find(&status.conditions, "PodResizePending"));
        let since = pending.and_then(|pending| pending.last_transition_time.clone());
        (grows, Reverse(spec(pod).priority.unwrap_or(0)), qos(pod) != Qos::Guaranteed, since.is_none(), since)
    }
}

/// Decides on all requested resizes at once, by UID. `admit` gets a pod and the others.
pub(crate) fn allocate(
    mut holders: Vec<Holder>,
    admit: impl Fn(&Pod, &[Arc<Pod>]) -> Result<(), ResizePending>,
) -> HashMap<String, Result<(), ResizePending>> {
    let asks = |holder: &Holder| {
        !Arc::ptr_eq(&holder.allocated, &holder.desired) && is_requested(&holder.allocated, &holder.desired)
    };
    let mut waiting: Vec<usize> = (0..holders.len()).filter(|index| asks(&holders[*index])).collect();
    waiting.sort_by_cached_key(|index| holders[*index].rank());
    let (mut verdicts, mut position) = (HashMap::new(), 0);
    while let Some(&index) = waiting.get(position) {
        let mut others: Vec<_> = holders.iter().map(|holder| holder.allocated.clone()).collect();
        others.swap_remove(index);
        let desired = holders[index].desired.clone();
        let verdict = admit(&desired, &others);
        position += 1;
        if verdict.is_ok() {
            holders[index].allocated = desired.clone();
            waiting.remove(position - 1);
            // It may have given up what those before it wait for.
            position = 0;
        }
        verdicts.insert(desired.uid().to_owned(), verdict);
    }
    verdicts
}

fn containers_mut(pod: &mut Pod) -> impl Iterator<Item = &mut Container> {
    pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten().chain(&mut spec.containers))
}

/// One pod with the resources of another.
pub(crate) fn with_resources_of(desired: &Pod, allocated: &Pod) -> Pod {
    let mut pod = desired.clone();
    for (container, old) in containers_mut(&mut pod).zip(containers(allocated)) {
        container.resources.clone_from(&old.resources);
    }
    pod.spec.get_or_insert_default().resources.clone_from(&spec(allocated).resources);
    pod
}

/// The pod with the resources that its status reports, where these are others: a resize was pending when the
/// kubelet ended, or was asked for while it was away.
pub(crate) fn allocated_before(pod: &Pod) -> Option<Pod> {
    let status = pod.status.as_ref()?;
    let mut allocated = pod.clone();
    for container in containers_mut(&mut allocated) {
        let mut statuses = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        if let Some(resources) =
            statuses.find(|status| status.name == container.name).and_then(|s| s.resources.clone())
        {
            container.resources = Some(resources);
        }
    }
    // Without resources of its own, a pod reports the sum of its containers'.
    if let Some(resources) = status.resources.as_ref().filter(|_| spec(pod).resources.is_some()) {
        allocated.spec.get_or_insert_default().resources = Some(resources.clone());
    }
    is_requested(&allocated, pod).then_some(allocated)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::{requesting, with_candidate};
    use super::*;
    use crate::testing::object;

    /// It holds 1 CPU and 4 bytes, and has waited since a year.
    fn holder(uid: &str, cpu: u8, memory: u8, year: u16, mut spec: Value) -> Holder {
        let since = format!("{year}-01-01T00:00:00Z");
        let pending = json!({"type": "PodResizePending", "status": "True", "lastTransitionTime": since});
        let [allocated, desired] = [(1, 4), (cpu, memory)].map(|(cpu, memory)| {
            let list = json!({"cpu": cpu.to_string(), "memory": memory.to_string()});
            let limits = if uid == "guaranteed" { list.clone() } else { json!({}) };
            spec["containers"] = json!([{"name": "c", "resources": {"requests": list, "limits": limits}}]);
            let pod = json!({"metadata": {"uid": uid}, "spec": spec, "status": {"conditions": [pending]}});
            Arc::new(object::<Pod>(pod))
        });
        Holder { allocated, desired }
    }

    /// Those that get their resize on a node with so many CPUs and bytes.
    fn granted(holders: Vec<Holder>, cpu: i64, memory: i64) -> Vec<String> {
        let verdicts = allocate(holders, |pod, others| {
            let sum = |name: &str| -> i64 {
                let all = others.iter().map(|other| &**other).chain([pod]);
                all.map(|pod| quantity::value(&requests(pod)[name])).sum()
            };
            let deferred = ResizePending { reason: "Deferred", message: String::new() };
            if sum("cpu") <= cpu && sum("memory") <= memory { Ok(()) } else { Err(deferred) }
        });
        let mut granted: Vec<_> =
            verdicts.into_iter().filter(|(_, verdict)| verdict.is_ok()).map(|(uid, _)| uid).collect();
        granted.sort();
        granted
    }

    #[test]
    fn room_goes_by_priority_then_by_class_then_to_who_has_waited_longest() {
        let holders = || {
            vec![
                holder("late", 2, 4, 2021, json!({})),
                holder("early", 2, 4, 2020, json!({})),
                holder("guaranteed", 2, 4, 2022, json!({})),
                holder("urgent", 2, 4, 2023, json!({"priority": 1})),
            ]
        };
        assert_eq!(granted(holders(), 5, 99), ["urgent"]);
        assert_eq!(granted(holders(), 6, 99), ["guaranteed", "urgent"]);
        assert_eq!(granted(holders(), 7, 99), ["early", "guaranteed", "urgent"]);
    }

    #[test]
    fn one_resize_makes_room_for_another() {
        let holders = vec![holder("first", 1, 6, 2020, json!({})), holder("second", 2, 2, 2021, json!({}))];
        assert_eq!(granted(holders, 3, 8), ["first", "second"]);
    }

    #[test]
    fn a_resize_is_deferred_while_others_hold_the_room_and_infeasible_where_there_is_none() {
        for (cpu, expected) in [("400m", None), ("1", Some("Deferred")), ("1001m", Some("Infeasible"))] {
            let verdict = with_candidate(requesting(json!({"cpu": cpu})), Default::default(), admit);
            assert_eq!(verdict.err().map(|pending| pending.reason), expected, "{cpu}");
        }
    }
}
