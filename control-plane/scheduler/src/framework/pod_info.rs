//! What the scheduler keeps of a pod. Upstream: `framework.PodInfo`.

use std::collections::BTreeMap;

use serde::Deserialize;
use skiff_kube::core::{
    Affinity, ContainerPort, NodeAffinity, ObjectReference, Pod, PodSchedulingGate, ResourceRequirements,
    Toleration, TopologySpreadConstraint,
};
use skiff_kube::meta::Time;
use skiff_kube::scheduling::nodeaffinity::RequiredNodeAffinity;
use skiff_kube::{Cached, Error, ObjectKey, ResourceList};

use super::Resources;
use crate::SCHEDULER_NAME;
use crate::plugins::interpodaffinity::AffinityTerms;
use crate::plugins::nodeports::HostPort;
use crate::plugins::{imagelocality, podtopologyspread};

/// A pod, preprocessed for the plugins. There is one for every pod in the cluster, so it must stay small.
#[derive(Debug)]
pub(crate) struct PodInfo {
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// The UID of its controller, whose pods are spread by default.
    pub(crate) controller: Option<Box<str>>,
    /// The Unix time of its creation.
    pub(crate) created: i64,
    /// Empty until it is bound.
    pub(crate) node_name: String,
    /// Whether its `schedulerName` names this scheduler.
    pub(crate) uses_default_scheduler: bool,
    /// Whether it has `schedulingGates`.
    pub(crate) is_gated: bool,
    pub(crate) priority: i32,
    /// Whether its `preemptionPolicy` lets it preempt others.
    pub(crate) may_preempt: bool,
    pub(crate) requests: Resources,
    /// The same with defaults in place of zero, for scores.
    pub(crate) non_zero_requests: Resources,
    pub(crate) host_ports: Vec<HostPort>,
    /// As nodes list them.
    pub(crate) images: Vec<String>,
    pub(crate) tolerations: Vec<Toleration>,
    pub(crate) required_node_affinity: RequiredNodeAffinity,
    /// Its node affinity, if that has preferred terms.
    pub(crate) preferred_node_affinity: Option<Box<NodeAffinity>>,
    pub(crate) terms: AffinityTerms,
    pub(crate) spread_constraints: Vec<podtopologyspread::Constraint>,
}

/// The fields of a pod that are decoded at each of its events.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    creation_timestamp: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    affinity: Option<Affinity>,
    containers: Option<Vec<Container>>,
    host_network: Option<bool>,
    init_containers: Option<Vec<Container>>,
    node_name: Option<String>,
    node_selector: Option<BTreeMap<String, String>>,
    overhead: Option<ResourceList>,
    preemption_policy: Option<String>,
    priority: Option<i32>,
    scheduler_name: Option<String>,
    scheduling_gates: Option<Vec<PodSchedulingGate>>,
    tolerations: Option<Vec<Toleration>>,
    topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
}

/// The fields of a container that affect scheduling.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Container {
    image: Option<String>,
    ports: Option<Vec<ContainerPort>>,
    resources: Option<ResourceRequirements>,
    restart_policy: Option<String>,
}

impl Container {
    pub(super) fn requests(&self) -> Resources {
        Resources::new(self.resources.as_ref().and_then(|resources| resources.requests.as_ref()))
    }

    pub(super) fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }
}

impl PodInfo {
    pub(crate) fn new(pod: &Cached<Pod>) -> Result<PodInfo, Error> {
        let Fields { metadata, spec } = pod.project()?;
        let labels = metadata.labels.unwrap_or_default();
        let containers = spec.containers.unwrap_or_default();
        let init_containers = spec.init_containers.unwrap_or_default();
        let requests = Resources::pod_requests(&init_containers, &containers, spec.overhead.as_ref());
        let ports = containers.iter().flat_map(|container| container.ports.iter().flatten());
        let images = containers.iter().filter_map(|container| container.image.as_deref());
        let constraints = spec.topology_spread_constraints.into_iter().flatten();
        let Affinity { node_affinity, pod_affinity, pod_anti_affinity } = spec.affinity.unwrap_or_default();
        Ok(PodInfo {
            key: pod.key(),
            uid: metadata.uid.unwrap_or_default(),
            controller: pod.controller().map(|controller| controller.uid.into()),
            created: metadata.creation_timestamp.map_or(0, |time| time.0.as_second()),
            node_name: spec.node_name.unwrap_or_default(),
            uses_default_scheduler: spec.scheduler_name.is_none_or(|name| name == SCHEDULER_NAME),
            is_gated: spec.scheduling_gates.is_some_and(|gates| !gates.is_empty()),
            priority: spec.priority.unwrap_or(0),
            may_preempt: spec.preemption_policy.as_deref() != Some("Never"),
            non_zero_requests: requests.non_zero(),
            requests,
            host_ports: ports
                .filter_map(|port| HostPort::new(port, spec.host_network == Some(true)))
                .collect(),
            images: images.map(imagelocality::normalized_image_name).collect(),
            // A clone has no spare capacity.
            tolerations: spec.tolerations.as_deref().unwrap_or_default().to_vec(),
            required_node_affinity: RequiredNodeAffinity::new(
                spec.node_selector.as_ref(),
                node_affinity.as_ref(),
            ),
            preferred_node_affinity: node_affinity
                .filter(|affinity| affinity.preferred_during_scheduling_ignored_during_execution.is_some())
                .map(Box::new),
            terms: AffinityTerms::new(pod_affinity, pod_anti_affinity, pod.namespace(), &labels),
            spread_constraints: constraints
                .filter_map(|constraint| podtopologyspread::Constraint::new(constraint, &labels))
                .collect(),
            labels,
        })
    }

    /// A reference for events; `cached` supplies the resourceVersion.
    pub(crate) fn reference(&self, cached: &Cached<Pod>) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(self.key.namespace.clone()),
            name: Some(self.key.name.clone()),
            uid: Some(self.uid.clone()),
            resource_version: Some(cached.revision().to_string()),
            field_path: None,
        }
    }
}
