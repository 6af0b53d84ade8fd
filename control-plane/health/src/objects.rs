//! The nodes and the add-ons, from an API server.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use skiff_kube::api::apps::v1::Deployment;
use skiff_kube::core::{Event, Node};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Error, escape};

use crate::probe::{Api, cause};
use crate::report::{AddonRow, AddonState, NodeCondition, NodeRow};

const ADDONS: &str = "/apis/k3s.cattle.io/v1/namespaces/kube-system/addons";
const ADDON_EVENTS: &str = "/api/v1/namespaces/kube-system/events?fieldSelector=involvedObject.kind%3DAddon";
const CHARTS: &str = "/apis/helm.cattle.io/v1/helmcharts";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/kube-system/deployments";
/// The conditions of a Node that are a problem while they are true.
const FAULT_CONDITIONS: [&str; 5] =
    ["DiskPressure", "MemoryPressure", "PIDPressure", "NetworkUnavailable", "VolumeDirectoryMissing"];
/// It is normal under the reclaim policy Retain.
const NOTE_CONDITION: &str = "VolumeDirectoryOrphaned";

#[derive(Deserialize)]
struct List<T> {
    items: Vec<T>,
}

/// K3s's `Addon`: one file of the manifests directory.
#[derive(Deserialize)]
struct Addon {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: AddonSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AddonSpec {
    /// Empty until the file has been applied.
    checksum: String,
}

#[derive(Deserialize)]
struct HelmChart {
    metadata: ObjectMeta,
    #[serde(default)]
    status: ChartStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ChartStatus {
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
    message: String,
}

/// Lists a resource; one whose CRD is not installed has no objects.
async fn list<T: DeserializeOwned>(api: &Api, path: &str) -> Result<Vec<T>, String> {
    match api.get::<List<T>>(path).await {
        Ok(list) => Ok(list.items),
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) => Err(cause(error)),
    }
}

pub(crate) async fn nodes(api: &Api) -> Result<Vec<NodeRow>, String> {
    Ok(list(api, "/api/v1/nodes").await?.iter().map(node).collect())
}

/// The only Node that an agent may read; none if it is not registered.
pub(crate) async fn own_node(api: &Api, name: &str) -> Result<Vec<NodeRow>, String> {
    match api.get::<Node>(&format!("/api/v1/nodes/{}", escape(name))).await {
        Ok(own) => Ok(vec![node(&own)]),
        Err(Error::Status { code: 404, .. }) => Ok(Vec::new()),
        Err(error) => Err(cause(error)),
    }
}

fn node(node: &Node) -> NodeRow {
    let status = node.status.as_ref();
    let conditions = || status.into_iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions().find(|condition| condition.type_ == "Ready");
    let is_ready = ready.is_some_and(|condition| condition.status == "True");
    NodeRow {
        name: name(&node.metadata).to_owned(),
        ready: is_ready,
        schedulable: node.spec.as_ref().and_then(|spec| spec.unschedulable) != Some(true),
        version: status.and_then(|status| Some(status.node_info.as_ref()?.kubelet_version.clone())),
        message: ready.filter(|_| !is_ready).and_then(|condition| condition.message.clone()),
        note: conditions()
            .find(|condition| condition.status == "True" && condition.type_ == NOTE_CONDITION)
            .and_then(|condition| condition.message.clone()),
        conditions: conditions()
            .filter(|condition| {
                condition.status == "True" && FAULT_CONDITIONS.contains(&condition.type_.as_str())
            })
            .map(|condition| NodeCondition {
                r#type: condition.type_.clone(),
                message: condition.message.clone(),
            })
            .collect(),
    }
}

/// The manifests and HelmCharts, and the Deployments in kube-system that are named after one.
pub(crate) async fn addons(api: &Api) -> Result<Vec<AddonRow>, String> {
    let (addons, events, charts, deployments) = tokio::try_join!(
        list::<Addon>(api, ADDONS),
        list::<Event>(api, ADDON_EVENTS),
        list::<HelmChart>(api, CHARTS),
        list::<Deployment>(api, DEPLOYMENTS),
    )?;
    let mut rows: Vec<AddonRow> =
        addons.iter().map(|object| addon(object, &events)).chain(charts.iter().map(chart)).collect();
    let is_packaged = |object: &&Deployment| rows.iter().any(|row| row.name == name(&object.metadata));
    let deployments: Vec<AddonRow> = deployments.iter().filter(is_packaged).map(deployment).collect();
    rows.extend(deployments);
    Ok(rows)
}

fn name(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

fn row(kind: &'static str, metadata: &ObjectMeta, state: AddonState, message: Option<String>) -> AddonRow {
    AddonRow {
        name: name(metadata).to_owned(),
        kind,
        state,
        message: message.filter(|text| !text.is_empty()),
    }
}

/// An Addon has no status. The event of its last attempt tells; without one, its checksum.
fn addon(addon: &Addon, events: &[Event]) -> AddonRow {
    let results = events.iter().filter(|event| {
        event.involved_object.uid == addon.metadata.uid && event.reason.as_deref() != Some("ApplyingManifest")
    });
    // Timestamps have only seconds.
    let last = results.max_by_key(|event| event.metadata.resource_version.as_ref()?.parse::<u64>().ok());
    let (state, message) = match last {
        Some(event) if event.type_.as_deref() == Some("Warning") => {
            (AddonState::Failed, event.message.clone())
        }
        None if addon.spec.checksum.is_empty() => (AddonState::Pending, Some("not applied".to_owned())),
        _ => (AddonState::Ready, None),
    };
    row("Addon", &addon.metadata, state, message)
}

fn chart(chart: &HelmChart) -> AddonRow {
    let condition = |kind: &str| chart.status.conditions.iter().find(|condition| condition.r#type == kind);
    let (state, message) = match (condition("Failed"), condition("Ready")) {
        (Some(failed), _) if failed.status == "True" => (AddonState::Failed, Some(failed.message.clone())),
        (_, Some(ready)) if ready.status == "True" => (AddonState::Ready, None),
        (_, ready) => (AddonState::Pending, ready.map(|ready| ready.message.clone())),
    };
    row("HelmChart", &chart.metadata, state, message)
}

fn deployment(deployment: &Deployment) -> AddonRow {
    let desired = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    let available = deployment.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
    let (state, message) = match available >= desired {
        true => (AddonState::Ready, None),
        false => (AddonState::Pending, Some(format!("{available} of {desired} replicas are available"))),
    };
    row("Deployment", &deployment.metadata, state, message)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::AddonState::{Failed, Pending, Ready};
    use super::*;

    #[test]
    fn only_the_true_conditions_that_mean_a_fault_are_listed() {
        let conditions =
            [("Ready", "True"), ("EtcdIsVoter", "True"), ("DiskPressure", "True"), ("PIDPressure", "False")]
                .map(|(kind, status)| json!({"type": kind, "status": status}));
        let row = node(&from_value(json!({"metadata": {}, "status": {"conditions": conditions}})).unwrap());
        assert_eq!(json!(row.conditions), json!([{"type": "DiskPressure", "message": null}]));
    }

    #[test]
    fn the_last_attempt_decides_on_a_manifest() {
        let state = |checksum: &str, events: &[(&str, u32, &str, &str)]| {
            let event = |(uid, version, kind, reason): &(&str, u32, &str, &str)| {
                json!({"metadata": {"resourceVersion": version.to_string()}, "involvedObject": {"uid": uid},
                       "type": kind, "reason": reason})
            };
            let events: Vec<Event> = from_value(events.iter().map(event).collect()).unwrap();
            let object = json!({"metadata": {"name": "a", "uid": "u"}, "spec": {"checksum": checksum}});
            addon(&from_value(object).unwrap(), &events).state
        };
        let failed = ("u", 10, "Warning", "ApplyManifestFailed");
        assert_eq!((state("", &[]), state("c", &[])), (Pending, Ready));
        assert_eq!(state("c", &[("u", 9, "Normal", "AppliedManifest"), failed]), Failed);
        assert_eq!(state("c", &[failed, ("u", 11, "Normal", "ApplyingManifest")]), Failed);
        assert_eq!(state("c", &[failed, ("u", 11, "Normal", "AppliedManifest")]), Ready);
        assert_eq!(state("c", &[("other", 10, "Warning", "ApplyManifestFailed")]), Ready);
    }

    #[test]
    fn charts_and_deployments_are_ready_by_their_status() {
        let of_chart = |conditions: Value| {
            chart(&from_value(json!({"metadata": {}, "status": {"conditions": conditions}})).unwrap()).state
        };
        let condition = |kind, status| json!({"type": kind, "status": status});
        assert_eq!(of_chart(json!([])), Pending);
        assert_eq!(of_chart(json!([condition("Failed", "False"), condition("Ready", "True")])), Ready);
        assert_eq!(of_chart(json!([condition("Failed", "True"), condition("Ready", "False")])), Failed);
        let of_deployment = |available: u32| {
            let object = json!({"metadata": {}, "spec": {"replicas": 2, "selector": {}, "template": {}},
                                "status": {"availableReplicas": available}});
            deployment(&from_value(object).unwrap()).state
        };
        assert_eq!((of_deployment(1), of_deployment(2)), (Pending, Ready));
    }
}
