//! Nominated pods: preemptors that wait for their victims to terminate.
//!
//! Upstream: the nominator in `pkg/scheduler/backend/queue`.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use crate::framework::{NodeInfo, PodInfo};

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

    /// Ends a pod's nomination; returns whether it had one.
    pub(crate) fn remove(&mut self, uid: &str) -> bool {
        self.0.remove(uid).is_some()
    }

    /// A node as a pod sees it: with the other nominated pods of at least its priority.
    /// Upstream: `addNominatedPods`.
    pub(crate) fn with_nominated_pods<'a>(&self, pod: &PodInfo, node: &'a NodeInfo) -> Cow<'a, NodeInfo> {
        let mut node = Cow::Borrowed(node);
        for other in self.0.values() {
            if other.node == node.name && other.pod.priority >= pod.priority && other.pod.uid != pod.uid {
                node.to_mut().add_pod(other.pod.clone());
            }
        }
        node
    }
}
