//! Whether a pod may run on this node. The scheduler has asked much of this, but a pod may name its node itself.
//!
//! Upstream: `pkg/kubelet/lifecycle`.

pub(crate) mod limits;
pub(crate) mod preemption;
pub(crate) mod resize;
mod sysctl;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use skiff_kube::core::{ContainerPort, Node, Pod};
use skiff_kube::pod::{Qos, containers, qos, requests, spec};
use skiff_kube::scheduling::nodeaffinity::RequiredNodeAffinity;
use skiff_kube::scheduling::taints;
use skiff_kube::{Quantity, quantity};

use crate::Config;
use crate::context::Context;
use crate::spec::security::needs_apparmor;
use crate::state::{Machine, Pressure, RuntimeState, host_ports, is_critical, is_static};

/// A pod, and the node that it wants to run on.
pub(crate) struct Candidate<'a> {
    pod: &'a Pod,
    /// `None` for a static pod while the API server is away.
    node: Option<&'a Node>,
    /// The other pods that hold resources.
    others: &'a [Arc<Pod>],
    config: &'a Config,
    machine: &'a Machine,
    runtime: Arc<RuntimeState>,
    pressure: Pressure,
    shutting_down: bool,
}

/// Why a pod may not run here; shown as upstream's message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(
        "Node didn't have enough resource: {resource}, requested: {requested}, used: {used}, capacity: {capacity}"
    )]
    OutOf { resource: String, requested: i64, used: i64, capacity: i64 },
    #[error("Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports")]
    Ports,
    #[error("Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector")]
    Affinity,
    #[error("Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate")]
    Taint,
    #[error("The node had condition: [{0}]. ")]
    Pressure(String),
    #[error("forbidden sysctl: {0:?} {1}")]
    Sysctl(String, &'static str),
    #[error("Failed to admit pod as the OS field doesn't match node OS")]
    Os,
    #[error("Cannot enforce AppArmor: AppArmor is not enabled on the host")]
    AppArmor,
    #[error("SupplementalGroupsPolicy=Strict is not supported in this node")]
    SupplementalGroupsPolicy,
    #[error("Pod requires node features that are not available: {0}")]
    Feature(&'static str),
    #[error("Pod was rejected as the node is shutting down.")]
    Shutdown,
    #[error(transparent)]
    Limit(#[from] limits::Exceeded),
}

impl Rejection {
    /// The pod's `status.reason`.
    pub(crate) fn reason(&self) -> String {
        let reason = match self {
            Rejection::OutOf { resource, .. } => return format!("OutOf{resource}"),
            Rejection::Ports => "NodePorts",
            Rejection::Affinity => "NodeAffinity",
            Rejection::Taint => "TaintToleration",
            Rejection::Pressure(_) => "Evicted",
            Rejection::Sysctl(..) => "SysctlForbidden",
            Rejection::Os => "PodOSNotSupported",
            Rejection::AppArmor => "AppArmor",
            Rejection::SupplementalGroupsPolicy => "SupplementalGroupsPolicyNotSupported",
            Rejection::Feature(_) => "PodFeatureUnsupported",
            Rejection::Shutdown => "NodeShutdown",
            Rejection::Limit(_) => limits::REASON,
        };
        reason.to_owned()
    }
}

impl<'a> Candidate<'a> {
    pub(crate) fn new(
        context: &'a Context,
        pod: &'a Pod,
        node: Option<&'a Node>,
        others: &'a [Arc<Pod>],
    ) -> Self {
        let (runtime, pressure) = (context.runtime.borrow().clone(), *context.pressure.borrow());
        Candidate {
            pod,
            node,
            others,
            config: &context.config,
            machine: &context.machine,
            runtime,
            pressure,
            shutting_down: *context.shutting_down.borrow(),
        }
    }

    fn allocatable(&self, resource: &str) -> Option<&Quantity> {
        let extended = || self.node?.status.as_ref()?.allocatable.as_ref()?.get(resource);
        self.machine.allocatable.get(resource).or_else(extended)
    }

    fn check_resources(&self) -> Result<(), Rejection> {
        let others: Vec<_> = self.others.iter().map(|other| requests(other)).collect();
        for (resource, amount) in requests(self.pod) {
            if skiff_kube::resourceclaim::backs_extended_resource(self.pod, &resource) {
                continue;
            }
            let scale = if resource == "cpu" { quantity::milli_value } else { quantity::value };
            // An extended resource that the node does not know is the cluster's, and not its to count.
            let Some(capacity) =
                self.allocatable(&resource).map(scale).or((!resource.contains('/')).then_some(0))
            else {
                continue;
            };
            let used = others
                .iter()
                .filter_map(|other| other.get(&resource))
                .map(scale)
                .fold(0, i64::saturating_add);
            let requested = scale(&amount);
            if requested > 0 && requested > capacity.saturating_sub(used) {
                return Err(Rejection::OutOf { resource, requested, used, capacity });
            }
        }
        Ok(())
    }

    fn check_pressure(&self) -> Result<(), Rejection> {
        let conditions = self.pressure.conditions();
        let bears_memory_pressure = || {
            qos(self.pod) != Qos::BestEffort
                || tolerates(
                    self.pod,
                    &taints::taint("node.kubernetes.io/memory-pressure", taints::NO_SCHEDULE),
                )
        };
        if conditions.is_empty() || (conditions == ["MemoryPressure"] && bears_memory_pressure()) {
            return Ok(());
        }
        Err(Rejection::Pressure(conditions.join(" ")))
    }

    fn check_features(&self) -> Result<(), Rejection> {
        let spec = spec(self.pod);
        let strict = spec.security_context.as_ref().and_then(|c| c.supplemental_groups_policy.as_deref())
            == Some("Strict");
        let mut rules =
            containers(self.pod).flat_map(|container| container.restart_policy_rules.iter().flatten());
        let refused = [
            (spec.os.as_ref().is_some_and(|os| os.name != "linux"), Rejection::Os),
            (!self.machine.has_apparmor && needs_apparmor(self.pod), Rejection::AppArmor),
            (
                strict && !self.runtime.features.is_some_and(|f| f.supplemental_groups_policy),
                Rejection::SupplementalGroupsPolicy,
            ),
            (
                rules.any(|rule| !matches!(&*rule.action, "Restart" | "RestartAllContainers")),
                Rejection::Feature("ContainerRestartRules"),
            ),
        ];
        refused.into_iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, rejection)| Err(rejection))
    }
}

/// Decides on a new pod.
pub(crate) fn admit(candidate: &Candidate<'_>) -> Result<(), Rejection> {
    let Candidate { pod, node, others, config, .. } = *candidate;
    if candidate.shutting_down {
        return Err(Rejection::Shutdown);
    }
    limits::check(pod)?;
    limits::check_namespace(pod, others, config.max_pods)?;
    candidate.check_features()?;
    sysctl::check(pod, &config.allowed_unsafe_sysctls)?;
    if !is_critical(pod) {
        candidate.check_pressure()?;
    }
    // A static pod cannot run elsewhere, so it runs even if preemption makes no room.
    if !is_static(pod) {
        let (used, capacity) = (
            others.len() as i64,
            candidate.machine.allocatable.get("pods").map_or(config.max_pods.into(), quantity::value),
        );
        if used >= capacity {
            return Err(Rejection::OutOf { resource: "pods".to_owned(), requested: 1, used, capacity });
        }
        candidate.check_resources()?;
    }
    if let Some(node) = node {
        if !RequiredNodeAffinity::of(spec(pod)).matches(node) {
            return Err(Rejection::Affinity);
        }
        let mut all = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        if all.any(|taint| taint.effect == taints::NO_EXECUTE && !tolerates(pod, taint)) {
            return Err(Rejection::Taint);
        }
    }
    if has_port_conflict(pod, others) { Err(Rejection::Ports) } else { Ok(()) }
}

fn has_port_conflict(pod: &Pod, others: &[Arc<Pod>]) -> bool {
    /// The address is `None` for all of the node's.
    fn socket(port: &ContainerPort) -> ((Option<i32>, &str), Option<&str>) {
        let address = port.host_ip.as_deref().filter(|ip| !matches!(*ip, "" | "0.0.0.0"));
        ((port.host_port, port.protocol.as_deref().unwrap_or("TCP")), address)
    }
    let mut wanted = HashMap::<_, HashSet<_>>::new();
    for (port, address) in host_ports(pod).map(socket) {
        wanted.entry(port).or_default().insert(address);
    }
    others.iter().flat_map(|other| host_ports(other)).map(socket).any(|(port, address)| {
        wanted
            .get(&port)
            .is_some_and(|own| address.is_none() || own.contains(&None) || own.contains(&address))
    })
}

fn tolerates(pod: &Pod, taint: &skiff_kube::core::Taint) -> bool {
    spec(pod).tolerations.iter().flatten().any(|toleration| taints::tolerates(toleration, taint))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::{object, pod};

    /// On a node with one core, beside a pod that has 600m and port 80 of one address.
    pub(super) fn with_candidate<T>(spec: Value, pressure: Pressure, decide: fn(&Candidate<'_>) -> T) -> T {
        let config = Config::new("n".to_owned(), Vec::new());
        let machine =
            Machine { allocatable: [("cpu".to_owned(), Quantity("1".into()))].into(), ..Machine::default() };
        let node: Node = object(json!({
            "metadata": {"name": "n", "labels": {"disk": "ssd", "rack": "7"}},
            "status": {"allocatable": {"example.com/gpu": "1"}},
        }));
        let port = json!({"containerPort": 80, "hostPort": 80, "hostIP": "10.0.0.1"});
        let other = json!({"name": "c", "ports": [port], "resources": {"requests": {"cpu": "600m"}}});
        let others = [Arc::new(pod(json!({"containers": [other]})))];
        let (pod, runtime) = (&pod(spec), Arc::default());
        decide(&Candidate {
            pod,
            node: Some(&node),
            others: &others,
            config: &config,
            machine: &machine,
            runtime,
            pressure,
            shutting_down: false,
        })
    }

    fn reason(spec: Value, pressure: Pressure) -> String {
        with_candidate(spec, pressure, admit).err().map(|rejection| rejection.reason()).unwrap_or_default()
    }

    pub(super) fn requesting(requests: Value) -> Value {
        json!({"containers": [{"name": "c", "resources": {"requests": requests}}]})
    }

    #[test]
    fn each_rejection_has_upstreams_reason() {
        let port = |ip: &str| json!({"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": 80, "hostIP": ip}]}]});
        let sysctl = |name: &str, host: bool| json!({"hostNetwork": host, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        let rack = |operator: &str| {
            let term = json!({"matchExpressions": [{"key": "rack", "operator": operator, "values": ["5"]}]});
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}})
        };
        for (spec, expected) in [
            (requesting(json!({"cpu": "400m", "example.com/gpu": "1", "example.com/licence": "9"})), ""),
            (requesting(json!({"cpu": "401m"})), "OutOfcpu"),
            (requesting(json!({"example.com/gpu": "2"})), "OutOfexample.com/gpu"),
            (port("10.0.0.2"), ""),
            (port(""), "NodePorts"),
            (json!({"nodeSelector": {"disk": "hdd"}}), "NodeAffinity"),
            (rack("Gt"), ""),
            (rack("In"), "NodeAffinity"),
            (sysctl("net/ipv4/tcp_syncookies", false), ""),
            (sysctl("net.ipv4.tcp_syncookies", true), "SysctlForbidden"),
            (sysctl("kernel.msgmax", false), "SysctlForbidden"),
            (json!({"os": {"name": "windows"}}), "PodOSNotSupported"),
            (
                json!({"containers": [{"name": "c", "securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}}]}),
                "AppArmor",
            ),
        ] {
            assert_eq!(reason(spec.clone(), Pressure::default()), expected, "{spec}");
        }
    }

    #[test]
    fn pressure_keeps_out_the_pods_that_it_would_evict() {
        let (memory, disk) =
            (Pressure { memory: true, ..Default::default() }, Pressure { disk: true, ..Default::default() });
        assert_eq!(reason(json!({}), memory), "Evicted");
        assert_eq!(reason(requesting(json!({"cpu": "1m"})), memory), "");
        assert_eq!(reason(requesting(json!({"cpu": "1m"})), disk), "Evicted");
        assert_eq!(reason(json!({"priority": 2_000_000_000}), disk), "");
    }
}
