//! Nominated pods: preemptors that wait for their victims to terminate, and pods whose status names a node.
//!
//! Upstream: the nominator in `pkg/scheduler/backend/queue`.

use std::collections::HashMap;
use std::sync::Arc;

use crate::framework::PodInfo;

#[derive(Debug)]
pub(crate) struct Nomination {
    pub(crate) pod: Arc<PodInfo>,
    pub(crate) node: String,
    /// The UIDs of the pods that it has preempted.
    pub(crate) victims: Vec<String>,
}

/// Nominations by the UID of their pod.
#[derive(Debug, Default)]
pub(crate) struct Nominator(HashMap<String, Nomination>);

impl Nominator {
    pub(crate) fn add(&mut self, nomination: Nomination) {
        self.0.insert(nomination.pod.uid.clone(), nomination);
    }

    pub(crate) fn get(&self, uid: &str) -> Option<&Nomination> {
        self.0.get(uid)
    }

    pub(crate) fn get_mut(&mut self, uid: &str) -> Option<&mut Nomination> {
        self.0.get_mut(uid)
    }

    /// Ends a pod's nomination; returns whether it had one.
    pub(crate) fn remove(&mut self, uid: &str) -> bool {
        self.0.remove(uid).is_some()
    }

    /// The other pods nominated to a node that a pod must leave room for: those of at least its priority.
    /// Upstream: `addNominatedPods`.
    pub(crate) fn nominated_pods(&self, pod: &PodInfo, node: &str) -> Vec<Arc<PodInfo>> {
        let others = self.0.values().filter(|other| other.node == node).map(|other| &other.pod);
        others.filter(|other| other.priority >= pod.priority && other.uid != pod.uid).cloned().collect()
    }

    /// Ends the nominations to a node of the pods below a priority, and returns those.
    pub(crate) fn remove_lower(&mut self, node: &str, priority: i32) -> Vec<Arc<PodInfo>> {
        let lower = self.0.extract_if(|_, other| other.node == node && other.pod.priority < priority);
        lower.map(|(_, other)| other.pod).collect()
    }
}
