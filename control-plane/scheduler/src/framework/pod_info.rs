//! What the scheduler keeps of a pod. Upstream: `framework.PodInfo`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Deserialize;
use serde::de::IgnoredAny;
use skiff_kube::core::{
    Affinity, ContainerPort, NodeAffinity, ObjectReference, PersistentVolumeClaimVolumeSource, Pod,
    PodResourceClaim, PodResourceClaimStatus, PodSchedulingGate, ResourceRequirements, Toleration,
    TopologySpreadConstraint,
};
use skiff_kube::labels::Selector;
use skiff_kube::meta::Time;
use skiff_kube::resourceclaim::ClaimName;
use skiff_kube::scheduling::nodeaffinity::RequiredNodeAffinity;
use skiff_kube::{Cached, Error, ObjectKey, ResourceList, quantity};

use super::Resources;
use super::limits::{self, Limit};
use crate::SCHEDULER_NAME;
use crate::plugins::dynamicresources::ExtendedRequest;
use crate::plugins::interpodaffinity::AffinityTerms;
use crate::plugins::nodeports::HostPort;
use crate::plugins::volumebinding::PodClaim;
use crate::plugins::{imagelocality, podtopologyspread};

/// A pod, preprocessed for the plugins. There is one for every pod in the cluster, so it must stay small.
#[derive(Debug)]
pub(crate) struct PodInfo {
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    /// Sorted by key.
    pub(crate) labels: Box<[(String, String)]>,
    /// The UID of its controller, whose pods are spread by default.
    pub(crate) controller: Option<Box<str>>,
    /// Of a pending pod without one: the pods of its Services, which are spread instead.
    pub(crate) service_selector: Option<Box<Selector>>,
    /// The Unix time of its start; the latest possible until it has started.
    pub(crate) started: i64,
    /// Empty until it is bound.
    pub(crate) node_name: String,
    /// Its `schedulerName`, unless that is the default.
    pub(crate) scheduler_name: Option<Box<str>>,
    /// Whether it has `schedulingGates`.
    pub(crate) is_gated: bool,
    /// Whether it has a deletionTimestamp.
    pub(crate) is_terminating: bool,
    /// Whether its `DisruptionTarget` is from a scheduler.
    pub(crate) is_preempted: bool,
    /// Its `status.nominatedNodeName`.
    pub(crate) nominated_node: Option<String>,
    pub(crate) priority: i32,
    /// Whether its `preemptionPolicy` lets it preempt others.
    pub(crate) may_preempt: bool,
    pub(crate) requests: Resources,
    /// The same with defaults for containers without requests, for scores.
    pub(crate) non_zero_requests: Resources,
    pub(crate) host_ports: BTreeSet<HostPort>,
    /// As nodes list them.
    pub(crate) images: Vec<String>,
    pub(crate) tolerations: Vec<Toleration>,
    pub(crate) required_node_affinity: RequiredNodeAffinity,
    /// Its node affinity, if that has preferred terms.
    pub(crate) preferred_node_affinity: Option<Box<NodeAffinity>>,
    pub(crate) terms: AffinityTerms,
    pub(crate) spread_constraints: Vec<podtopologyspread::Constraint>,
    pub(crate) claims: Box<[PodClaim]>,
    pub(crate) resource_claims: Box<[ClaimName]>,
    pub(crate) extended_requests: Box<[ExtendedRequest]>,
    /// A limit that keeps it from being scheduled. If it is bound all the same, it holds its resources and ports.
    pub(crate) exceeded: Option<&'static Limit>,
}

/// The fields of a pod that are decoded at each of its events.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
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
    resource_claims: Option<Vec<PodResourceClaim>>,
    resources: Option<ResourceRequirements>,
    scheduler_name: Option<String>,
    scheduling_gates: Option<Vec<PodSchedulingGate>>,
    tolerations: Option<Vec<Toleration>>,
    topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    volumes: Option<Vec<Volume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: Option<String>,
    persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
    ephemeral: Option<IgnoredAny>,
}

impl Volume {
    fn claim(self, pod: &Cached<Pod>) -> Option<PodClaim> {
        let (name, is_ephemeral) = match (self.persistent_volume_claim, self.ephemeral) {
            (Some(source), _) => (source.claim_name, false),
            (None, Some(_)) => (format!("{}-{}", pod.name(), self.name?), true),
            (None, None) => return None,
        };
        Some(PodClaim { key: ObjectKey { namespace: pod.namespace().to_owned(), name }, is_ephemeral })
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    container_statuses: Option<Vec<ContainerStatus>>,
    init_container_statuses: Option<Vec<ContainerStatus>>,
    conditions: Option<Vec<Condition>>,
    nominated_node_name: Option<String>,
    resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    start_time: Option<Time>,
    allocated_resources: Option<ResourceList>,
    resources: Option<ResourceRequirements>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: Option<String>,
    status: Option<String>,
    reason: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    name: Option<String>,
    allocated_resources: Option<ResourceList>,
    resources: Option<ResourceRequirements>,
}

fn requests_of(resources: Option<&ResourceRequirements>) -> Resources {
    Resources::new(resources.and_then(|resources| resources.requests.as_ref()))
}

/// A pod's requests, and the same with defaults. Pod-level requests replace those of the containers. During a resize
/// either holds the higher of what it has and what it asks for, unless that is infeasible.
/// Upstream: `PodRequests` in `k8s.io/component-helpers/resource`.
fn pod_requests(spec: &Spec, status: &Status) -> [Resources; 2] {
    let is_infeasible = status.conditions.iter().flatten().any(|condition| {
        (condition.r#type.as_deref(), condition.reason.as_deref())
            == (Some("PodResizePending"), Some("Infeasible"))
    });
    let statuses =
        [&status.container_statuses, &status.init_container_statuses].into_iter().flatten().flatten();
    let running: HashMap<_, _> =
        statuses.filter(|status| status.resources.is_some()).map(|status| (&status.name, status)).collect();
    let requests = |container: &Container| {
        let mut requests = requests_of(container.resources.as_ref());
        if let Some(status) = running.get(&container.name) {
            if is_infeasible {
                requests = Resources::default();
            }
            requests.set_max(&requests_of(status.resources.as_ref()));
            requests.set_max(&Resources::new(status.allocated_resources.as_ref()));
        }
        requests
    };
    let [init_containers, containers] =
        [&spec.init_containers, &spec.containers].map(|list| list.as_deref().unwrap_or_default());
    let totals = [
        Resources::pod_requests(init_containers, containers, requests),
        Resources::pod_requests(init_containers, containers, |container| requests(container).non_zero()),
    ];
    let wanted = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    // The status also has the sums of what only the containers request.
    let held = |list: Option<&ResourceList>| {
        let own = wanted.into_iter().flatten();
        let own: ResourceList =
            own.filter_map(|(name, _)| Some((name.clone(), list?.get(name)?.clone()))).collect();
        Resources::new(Some(&own))
    };
    let mut pod_level = held(status.resources.as_ref().and_then(|resources| resources.requests.as_ref()));
    if !is_infeasible || status.resources.is_none() {
        pod_level.set_max(&Resources::new(wanted));
    }
    totals.map(|mut total| {
        total.replace(&pod_level);
        total.add(&Resources::new(spec.overhead.as_ref()));
        // This includes the overhead.
        total.set_max(&held(status.allocated_resources.as_ref()));
        total
    })
}

/// The fields of a container that affect scheduling.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Container {
    name: Option<String>,
    image: Option<String>,
    ports: Option<Vec<ContainerPort>>,
    resources: Option<ResourceRequirements>,
    restart_policy: Option<String>,
}

impl Container {
    pub(super) fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }
}

fn extended_requests(init_containers: &[Container], containers: &[Container]) -> Box<[ExtendedRequest]> {
    let mut all = Vec::new();
    for (index, container) in init_containers.iter().chain(containers).enumerate() {
        let requests = container.resources.iter().flat_map(|resources| resources.requests.iter().flatten());
        for (position, (resource, amount)) in requests.enumerate().filter(|(_, (name, _))| name.contains('/'))
        {
            all.push(ExtendedRequest {
                container: container.name.clone().unwrap_or_default(),
                resource: resource.clone(),
                count: quantity::value(amount),
                name: format!("container-{index}-request-{position}"),
                is_init: index < init_containers.len() && !container.is_sidecar(),
            });
        }
    }
    all.into()
}

impl PodInfo {
    pub(crate) fn new(pod: &Cached<Pod>) -> Result<PodInfo, Error> {
        let Fields { metadata, spec, status } = pod.project()?;
        let [requests, non_zero_requests] = pod_requests(&spec, &status);
        let labels = metadata.labels.unwrap_or_default();
        let containers = spec.containers.unwrap_or_default();
        let init_containers = spec.init_containers.unwrap_or_default();
        let sidecars = init_containers.iter().filter(|container| container.is_sidecar());
        let ports = sidecars.chain(&containers).flat_map(|container| container.ports.iter().flatten());
        let images =
            init_containers.iter().chain(&containers).filter_map(|container| container.image.as_deref());
        let mut constraints = spec.topology_spread_constraints.unwrap_or_default();
        let mut affinity = spec.affinity.unwrap_or_default();
        let placement = limits::check_placement(&affinity, &constraints);
        if placement.is_err() {
            // They would be evaluated for every other pod.
            (affinity, constraints) = Default::default();
        }
        let Affinity { node_affinity, pod_affinity, pod_anti_affinity } = affinity;
        let claims: Box<[_]> =
            spec.volumes.into_iter().flatten().filter_map(|volume| volume.claim(pod)).collect();
        let statuses = status.resource_claim_statuses.unwrap_or_default();
        let resource_claims = spec.resource_claims.unwrap_or_default();
        let within_limits = placement
            .and(limits::RESOURCE_CLAIMS.check(resource_claims.len()))
            .and(limits::TOLERATIONS.check(limits::len(&spec.tolerations)))
            .and(limits::RESOURCES.check(requests.names()))
            .and(limits::CLAIMS.check(claims.len()));
        let mut info = PodInfo {
            exceeded: within_limits.err(),
            key: pod.key(),
            uid: metadata.uid.unwrap_or_default(),
            controller: pod.controller().map(|controller| controller.uid.into()),
            started: status.start_time.map_or(i64::MAX, |time| time.0.as_second()),
            service_selector: None,
            is_terminating: pod.is_deleting(),
            is_preempted: status.conditions.iter().flatten().any(|condition| {
                [&condition.r#type, &condition.status, &condition.reason].map(Option::as_deref)
                    == ["DisruptionTarget", "True", "PreemptionByScheduler"].map(Some)
            }),
            nominated_node: status.nominated_node_name.filter(|name| !name.is_empty()),
            node_name: spec.node_name.unwrap_or_default(),
            scheduler_name: spec.scheduler_name.filter(|name| name != SCHEDULER_NAME).map(Box::from),
            resource_claims: resource_claims
                .iter()
                .filter(|_| within_limits.is_ok())
                .map(|claim| ClaimName::new(claim, &statuses))
                .collect(),
            extended_requests: extended_requests(&init_containers, &containers),
            is_gated: spec.scheduling_gates.is_some_and(|gates| !gates.is_empty()),
            priority: spec.priority.unwrap_or(0),
            may_preempt: spec.preemption_policy.as_deref() != Some("Never"),
            non_zero_requests,
            requests,
            host_ports: ports
                .filter_map(|port| HostPort::new(port, spec.host_network == Some(true)))
                .collect(),
            images: images.map(imagelocality::normalized_image_name).collect(),
            // A clone has no spare capacity.
            tolerations: spec
                .tolerations
                .as_deref()
                .filter(|_| within_limits.is_ok())
                .unwrap_or_default()
                .to_vec(),
            required_node_affinity: RequiredNodeAffinity::new(
                spec.node_selector.as_ref(),
                node_affinity.as_ref(),
            ),
            preferred_node_affinity: node_affinity
                .filter(|affinity| affinity.preferred_during_scheduling_ignored_during_execution.is_some())
                .map(Box::new),
            terms: AffinityTerms::new(pod_affinity, pod_anti_affinity, pod.namespace(), &labels),
            spread_constraints: constraints
                .into_iter()
                .map(|constraint| podtopologyspread::Constraint::new(constraint, &labels))
                .collect(),
            claims,
            labels: labels.into_iter().collect(),
        };
        if !info.node_name.is_empty() {
            // Only the pod's own scheduling cycle reads these.
            (info.images, info.tolerations, info.spread_constraints) = Default::default();
            (info.required_node_affinity, info.preferred_node_affinity) = Default::default();
        }
        Ok(info)
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        let index = self.labels.binary_search_by(|(own, _)| own.as_str().cmp(key)).ok()?;
        Some(&self.labels[index].1)
    }

    pub(crate) fn scheduler_name(&self) -> &str {
        self.scheduler_name.as_deref().unwrap_or(SCHEDULER_NAME)
    }

    /// Whether a claim is yet to be created from its template. Upstream: the `PreEnqueue` of DynamicResources.
    pub(crate) fn awaits_generated_claim(&self) -> bool {
        self.exceeded.is_none() && self.resource_claims.contains(&ClaimName::Pending)
    }

    pub(crate) fn may_need_devices(&self) -> bool {
        !self.resource_claims.is_empty() || !self.extended_requests.is_empty()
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
