//! Which pods count in a replica calculation, and their resource requests.
//!
//! Upstream: `groupPods` and `calculateRequests` of `pkg/controller/podautoscaler`.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_kube::core::{Container, Pod, PodSpec, PodStatus, ResourceRequirements};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::pod::{is_sidecar, spec};
use skiff_kube::{Object, conditions};

use super::HpaConfig;
use super::error::MetricError;
use super::metrics_api::{PodMetric, PodMetricsInfo, milli_value};

/// Pods, grouped by whether their metrics can be used.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PodGroups {
    /// The number of ready pods with a metric.
    pub(super) ready: usize,
    /// Pods that are still starting; their metrics are discarded.
    pub(super) unready: Vec<String>,
    /// Pods without a metric.
    pub(super) missing: Vec<String>,
    /// The metrics that count, in milli-units.
    pub(super) values: BTreeMap<String, i64>,
}

/// All that a calculation reads of a pod. It holds every pod of its target while it waits for metrics.
pub(super) fn trimmed(pod: Pod) -> Pod {
    let trim = |containers: Vec<Container>| -> Vec<Container> {
        let trim = |Container { name, resources, restart_policy, .. }| Container {
            name,
            resources,
            restart_policy,
            ..Container::default()
        };
        containers.into_iter().map(trim).collect()
    };
    let ObjectMeta { name, namespace, deletion_timestamp, .. } = pod.metadata;
    let PodSpec { containers, init_containers, resources, overhead, .. } = pod.spec.unwrap_or_default();
    let (containers, init_containers) = (trim(containers), init_containers.map(trim));
    Pod {
        metadata: ObjectMeta { name, namespace, deletion_timestamp, ..ObjectMeta::default() },
        spec: Some(PodSpec { containers, init_containers, resources, overhead, ..PodSpec::default() }),
        status: pod.status.map(|PodStatus { phase, conditions, start_time, .. }| PodStatus {
            phase,
            conditions,
            start_time,
            ..PodStatus::default()
        }),
    }
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

impl PodGroups {
    /// `resource` is empty for a custom metric. It is an error if no metric counts.
    pub(super) fn new(
        pods: &[Pod],
        metrics: &PodMetricsInfo,
        resource: &str,
        now: i64,
        config: &HpaConfig,
    ) -> Result<Self, MetricError> {
        if pods.is_empty() {
            return Err(MetricError::NoPods);
        }
        let values = metrics.iter().map(|(name, metric)| (name.clone(), metric.value)).collect();
        let mut groups = PodGroups { values, ..PodGroups::default() };
        for pod in pods {
            let (name, metric) = (pod.name(), metrics.get(pod.name()));
            if pod.is_deleting() || phase(pod) == "Failed" {
                groups.values.remove(name);
            } else if phase(pod) == "Pending"
                || resource == "cpu" && metric.is_some_and(|metric| is_initializing(pod, metric, now, config))
            {
                groups.values.remove(name);
                groups.unready.push(name.to_owned());
            } else if metric.is_none() {
                groups.missing.push(name.to_owned());
            } else {
                groups.ready += 1;
            }
        }
        if groups.values.is_empty() { Err(MetricError::NoReadyPodMetrics) } else { Ok(groups) }
    }
}

/// Whether a CPU sample may be of the pod's startup.
fn is_initializing(pod: &Pod, metric: &PodMetric, now: i64, config: &HpaConfig) -> bool {
    let Some(status) = &pod.status else { return true };
    let ready = conditions::find(&status.conditions, "Ready");
    let (Some(ready), Some(started)) = (ready, &status.start_time) else { return true };
    let after_start = |period: Duration| started.0.as_second().saturating_add_unsigned(period.as_secs());
    let transition = ready.last_transition_time.as_ref().map_or(0, |time| time.0.as_second());
    let is_unready = ready.status == "False";
    match after_start(config.cpu_initialization_period) > now {
        // The sample's window may begin before the pod was ready.
        true => is_unready || metric.timestamp < transition.saturating_add(metric.window),
        // It has never been ready.
        false => is_unready && after_start(config.initial_readiness_delay) > transition,
    }
}

/// The number of running and ready pods. It is an error if there is no pod at all.
pub(super) fn ready_count(pods: &[Pod]) -> Result<usize, MetricError> {
    if pods.is_empty() {
        return Err(MetricError::NoPodsToCount);
    }
    let is_ready = |pod: &Pod| {
        pod.status.as_ref().is_some_and(|status| conditions::is_true(&status.conditions, "Ready"))
    };
    Ok(pods.iter().filter(|pod| phase(pod) == "Running" && is_ready(pod)).count())
}

/// Each pod's request for a resource in milli-units: that of one container, or of all if `container` is empty.
pub(super) fn requests(
    pods: &[Pod],
    resource: &str,
    container: &str,
) -> Result<BTreeMap<String, i64>, MetricError> {
    let request = |pod: &Pod| {
        let pod_level = spec(pod).resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let amount = match container.is_empty() && pod_level.is_some_and(|requests| !requests.is_empty()) {
            true => pod_level_request(pod, resource)?,
            false => container_requests(pod, resource, container)?,
        };
        Ok((pod.name().to_owned(), amount))
    };
    pods.iter().map(request).collect()
}

fn request_of(resources: &Option<ResourceRequirements>, resource: &str) -> Option<i64> {
    milli_value(resources.as_ref()?.requests.as_ref()?.get(resource)?)
}

/// The regular containers and the sidecars.
fn long_running_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let sidecars = spec(pod).init_containers.iter().flatten().filter(|container| is_sidecar(container));
    spec(pod).containers.iter().chain(sidecars)
}

/// The request of a pod with pod-level resources, with its overhead.
fn pod_level_request(pod: &Pod, resource: &str) -> Result<i64, MetricError> {
    let containers =
        long_running_containers(pod).filter_map(|container| request_of(&container.resources, resource));
    let request =
        request_of(&spec(pod).resources, resource).or_else(|| containers.reduce(i64::saturating_add));
    let missing =
        || MetricError::MissingPodRequest { resource: resource.to_owned(), pod: pod.name().to_owned() };
    let overhead = spec(pod).overhead.as_ref().and_then(|overhead| milli_value(overhead.get(resource)?));
    Ok(request.ok_or_else(missing)?.saturating_add(overhead.unwrap_or(0)))
}

fn container_requests(pod: &Pod, resource: &str, only: &str) -> Result<i64, MetricError> {
    let containers = long_running_containers(pod);
    let mut selected = containers.filter(|container| only.is_empty() || container.name == only).peekable();
    if selected.peek().is_none() && !only.is_empty() {
        return Err(MetricError::ContainerNotFound {
            container: only.to_owned(),
            pod: pod.name().to_owned(),
        });
    }
    selected.try_fold(0i64, |sum, container| {
        let missing = || MetricError::MissingContainerRequest {
            resource: resource.to_owned(),
            container: container.name.clone(),
            pod: pod.name().to_owned(),
        };
        Ok(sum.saturating_add(request_of(&container.resources, resource).ok_or_else(missing)?))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};
    use skiff_kube::time;

    use super::super::metrics_api::PodMetric;
    use super::*;

    /// A running pod with its start time, and its Ready condition with the time of the last transition.
    fn pod(name: &str, started: i64, ready: &str, since: i64) -> Value {
        json!({
            "metadata": { "name": name },
            "status": {
                "phase": "Running",
                "startTime": time(started),
                "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": time(since) }],
            },
        })
    }

    fn decode(pod: Value) -> Pod {
        from_value(pod).unwrap()
    }

    fn metrics(names: &[&str], timestamp: i64) -> PodMetricsInfo {
        names.iter().map(|name| ((*name).to_owned(), PodMetric { value: 7, timestamp, window: 60 })).collect()
    }

    #[test]
    fn terminating_failed_and_pending_pods_do_not_count() {
        let (mut terminating, mut failed, mut pending) =
            (pod("g", 0, "True", 0), pod("f", 0, "True", 0), pod("w", 0, "", 0));
        terminating["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        failed["status"]["phase"] = "Failed".into();
        pending["status"]["phase"] = "Pending".into();
        let pods = [terminating, failed, pending, pod("silent", 0, "True", 0), pod("good", 0, "False", 0)]
            .map(decode);
        let groups =
            PodGroups::new(&pods, &metrics(&["g", "f", "w", "good"], 0), "", 0, &HpaConfig::default())
                .unwrap();
        let expected = PodGroups {
            ready: 1,
            unready: vec!["w".to_owned()],
            missing: vec!["silent".to_owned()],
            values: [("good".to_owned(), 7)].into(),
        };
        assert_eq!(groups, expected);
        let nothing = PodGroups::new(&pods, &metrics(&["g", "w"], 0), "", 0, &HpaConfig::default())
            .unwrap_err()
            .to_string();
        assert!(nothing.starts_with("did not receive metrics"), "{nothing}");
        assert!(
            PodGroups::new(&[], &metrics(&["g"], 0), "", 0, &HpaConfig::default())
                .unwrap_err()
                .to_string()
                .starts_with("no pods returned")
        );
    }

    #[test]
    fn cpu_usage_during_startup_does_not_count() {
        // Start time, Ready status, its transition time, sample time, now, whether the pod counts.
        let cases = [
            (1000, "True", 1010, 1070, 1080, true),
            (1000, "True", 1011, 1070, 1080, false),
            (1000, "False", 1000, 1250, 1299, false),
            (1000, "True", 1290, 1300, 1300, true),
            (1000, "False", 1029, 1300, 1300, false),
            (1000, "False", 1030, 1300, 1300, true),
        ];
        for case in cases {
            let (started, ready, since, measured, now, counts) = case;
            let pods = [pod("a", started, ready, since), pod("b", 0, "True", 0)].map(decode);
            let groups = |resource| {
                PodGroups::new(&pods, &metrics(&["a", "b"], measured), resource, now, &HpaConfig::default())
                    .unwrap()
            };
            assert_eq!(groups("cpu").ready, if counts { 2 } else { 1 }, "{case:?}");
            assert_eq!(groups("memory").ready, 2, "{case:?}");
        }
    }

    #[test]
    fn every_counted_container_needs_a_request() {
        let container = |name: &str, cpu: Value| {
            let requests = (!cpu.is_null()).then(|| json!({ "cpu": cpu }));
            json!({ "name": name, "resources": { "requests": requests } })
        };
        let mut sidecar = container("s", json!("30m"));
        sidecar["restartPolicy"] = "Always".into();
        let first = container("first", Value::Null);
        let mut pod = json!({ "metadata": { "name": "p" }, "spec": {
            "containers": [container("a", json!("100m")), container("b", json!("1"))], "initContainers": [first, sidecar] } });
        let of = |pod: &Value, container: &str| {
            requests(&[decode(pod.clone())], "cpu", container).map(|requests| requests["p"])
        };
        assert_eq!((of(&pod, ""), of(&pod, "b")), (Ok(1130), Ok(1000)));
        assert_eq!(of(&pod, "x").unwrap_err().to_string(), "container x not found in Pod p");
        pod["spec"]["containers"][1] = container("b", Value::Null);
        assert_eq!(of(&pod, "").unwrap_err().to_string(), "missing request for cpu in container b of Pod p");
        pod["spec"]["resources"] = json!({ "requests": { "cpu": "2" } });
        pod["spec"]["overhead"] = json!({ "cpu": "5m" });
        assert_eq!((of(&pod, ""), of(&pod, "a")), (Ok(2005), Ok(100)));
        pod["spec"]["resources"] = json!({ "requests": { "memory": "2" } });
        assert_eq!(of(&pod, ""), Ok(135));
    }
}
