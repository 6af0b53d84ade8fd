//! As many pods as figures say there should be.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use skiff_controllers::{Figures, HpaConfig};

use crate::cluster::{Cluster, Place, template};
use crate::troubled_workloads::refuse;

const SCALER: Place<'static> = ("autoscaling", "horizontalpodautoscalers", "web");
const WEB: Place<'static> = ("apps", "deployments", "web");

/// A program that measures: there is as much work as a test says, which all pods share.
struct Meter {
    client: Client,
    /// By paths; that of processors is in thousandths.
    work: Mutex<HashMap<&'static str, usize>>,
}

const RESOURCES: &str = "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods?labelSelector=app%3Dweb";
const QUEUE: &str = "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/queue";

impl Meter {
    fn set(&self, path: &'static str, work: usize) {
        self.work.lock().unwrap().insert(path, work);
    }

    fn answer(&self, path: &str) -> Result<Value> {
        let work = self.work.lock().unwrap().get(path).copied().ok_or_else(Error::unknown_resource)?;
        if path != RESOURCES {
            return Ok(json!({ "items": [{ "metricName": "queue", "value": work.to_string() }] }));
        }
        // Measured when all had been ready for long.
        let time = object::timestamp(object::now() + 600);
        let pods = self.client.cache(&self.client.resource("", "pods")?)?.within("default");
        let share = format!("{}u", work * 1000 / pods.len().max(1));
        let pods = pods.iter().map(|pod| {
            let containers = json!([{ "name": "c", "usage": { "cpu": share } }]);
            json!({ "metadata": { "name": pod.name() }, "timestamp": time, "window": "30s", "containers": containers })
        });
        Ok(json!({ "items": pods.collect::<Vec<_>>() }))
    }
}

impl Figures for Meter {
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
        async move { self.answer(path) }.boxed()
    }
}

/// A cluster whose pods are measured.
async fn measured() -> (Cluster, Arc<Meter>) {
    let cluster = Cluster::idle().await;
    let meter = Arc::new(Meter { client: cluster.client.clone(), work: Mutex::default() });
    let figures = meter.clone();
    cluster.manage_as("a", move |manager| manager.with_figures(figures.clone()));
    (cluster, meter)
}

/// Pods that ask for a tenth of a processor each.
async fn deploy(cluster: &Cluster, replicas: u32) {
    let mut template = template("web", "i");
    template["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": "100m" } });
    let spec = json!({ "replicas": replicas, "selector": { "matchLabels": { "app": "web" } }, "template": template });
    cluster.create("apps", "deployments", json!({ "metadata": { "name": "web" }, "spec": spec })).await;
    cluster.until(WEB, |web| web["status"]["readyReplicas"] == replicas).await;
}

fn scaler(kind: &str, more: Value) -> Value {
    let version = if kind == "Train" { "example.com/v1" } else { "apps/v1" };
    let target = json!({ "apiVersion": version, "kind": kind, "name": "web" });
    let mut spec = json!({ "scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 8 });
    more.as_object().unwrap().iter().for_each(|(field, value)| spec[field] = value.clone());
    json!({ "metadata": { "name": "web" }, "spec": spec })
}

/// Why a condition of an autoscaler is as it is.
fn reason<'a>(scaler: &'a Value, kind: &str) -> &'a str {
    let conditions = scaler["status"]["conditions"].as_array().into_iter().flatten();
    let found = conditions.into_iter().find(|condition| condition["type"] == kind);
    found.map_or("", |condition| condition["reason"].as_str().unwrap())
}

async fn told(cluster: &Cluster, reason: &str, message: &str) {
    let is = |event: &Value| event["reason"] == reason && event["message"] == message;
    cluster.until_all("", "events", |events| events.iter().any(is)).await;
}

#[tokio::test]
async fn there_are_as_many_pods_as_their_work_needs() {
    let (cluster, meter) = measured().await;
    meter.set(RESOURCES, 480);
    deploy(&cluster, 3).await;
    // Nobody names a metric: it is the processor, at 80 %.
    let at_once = json!({ "scaleDown": { "stabilizationWindowSeconds": 0 } });
    cluster.create(SCALER.0, SCALER.1, scaler("Deployment", json!({ "behavior": at_once }))).await;
    cluster.until(WEB, |web| web["status"]["readyReplicas"] == 6).await;
    let grown = cluster.until(SCALER, |scaler| scaler["status"]["desiredReplicas"] == 6).await;
    let status = &grown["status"];
    assert_eq!(status["observedGeneration"], grown["metadata"]["generation"]);
    assert!(status["lastScaleTime"].is_string());
    let known = &status["currentMetrics"][0]["resource"];
    assert!(known["name"] == "cpu" && known["current"]["averageUtilization"].is_i64(), "{known}");
    let reasons = ["ScalingActive", "ScalingLimited"].map(|kind| reason(&grown, kind));
    assert_eq!(reasons, ["ValidMetricFound", "DesiredWithinRange"]);
    let why = "New size: 6; reason: cpu resource utilization (percentage of request) above target";
    told(&cluster, "SuccessfulRescale", why).await;

    // A change of it is looked at at once.
    meter.set(RESOURCES, 5000);
    cluster.edit(SCALER, |scaler| scaler["spec"]["maxReplicas"] = 7.into()).await;
    let full = cluster.until(SCALER, |scaler| scaler["status"]["desiredReplicas"] == 7).await;
    assert_eq!(reason(&full, "ScalingLimited"), "TooManyReplicas");
    cluster.until(WEB, |web| web["status"]["readyReplicas"] == 7).await;

    meter.set(RESOURCES, 6);
    cluster.edit(SCALER, |scaler| scaler["spec"]["maxReplicas"] = 9.into()).await;
    let small = cluster.until(SCALER, |scaler| scaler["status"]["desiredReplicas"] == 2).await;
    assert_eq!(reason(&small, "ScalingLimited"), "TooFewReplicas");
    cluster.until(WEB, |web| web["status"]["replicas"] == 2).await;
    told(&cluster, "SuccessfulRescale", "New size: 2; reason: All metrics below target").await;
}

#[tokio::test]
async fn who_cannot_be_scaled_is_told_why() {
    let (cluster, meter) = measured().await;
    cluster.create(SCALER.0, SCALER.1, scaler("Deployment", json!({}))).await;
    let lost = cluster.until(SCALER, |scaler| reason(scaler, "AbleToScale") == "FailedGetScale").await;
    let why = "the HPA controller was unable to get the target's current scale: deployments/scale.apps \"web\" not found";
    assert_eq!(lost["status"]["conditions"][0]["message"], why);

    // There is no program that measures.
    deploy(&cluster, 3).await;
    cluster.edit(SCALER, |scaler| scaler["spec"]["maxReplicas"] = 9.into()).await;
    let blind =
        cluster.until(SCALER, |scaler| reason(scaler, "ScalingActive") == "FailedGetResourceMetric").await;
    assert_eq!(blind["status"]["currentReplicas"], 3);
    let why = "failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from \
               resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)";
    told(&cluster, "FailedGetResourceMetric", why).await;
    let whole = format!(
        "invalid metrics (1 invalid out of 1), first error is: failed to get cpu resource metric value: {why}"
    );
    told(&cluster, "FailedComputeMetricsReplicas", &whole).await;

    // What is known is enough to have more pods.
    meter.set(QUEUE, 40);
    let queue = json!({ "type": "External", "external": {
        "metric": { "name": "queue" }, "target": { "type": "AverageValue", "averageValue": "10" } } });
    cluster
        .edit(SCALER, move |scaler| scaler["spec"]["metrics"].as_array_mut().unwrap().push(queue.clone()))
        .await;
    let grown = cluster.until(SCALER, |scaler| scaler["status"]["desiredReplicas"] == 4).await;
    assert_eq!(grown["status"]["currentMetrics"][0]["type"], "");
    told(&cluster, "SuccessfulRescale", "New size: 4; reason: external metric queue(nil) above target").await;

    // Two that have the same pods would never agree.
    let mut second = scaler("Deployment", json!({}));
    second["metadata"]["name"] = "other".into();
    cluster.create(SCALER.0, SCALER.1, second).await;
    let place = (SCALER.0, SCALER.1, "other");
    let unclear = cluster.until(place, |scaler| reason(scaler, "ScalingActive") == "AmbiguousSelector").await;
    let why = "pods by selector app=web are controlled by multiple HPAs: [default/other default/web]";
    assert!(unclear["status"]["conditions"].to_string().contains(why));

    // Whoever wants no pods at all is left alone.
    cluster.edit(WEB, |web| web["spec"]["replicas"] = 0.into()).await;
    cluster.edit(SCALER, |scaler| scaler["spec"]["maxReplicas"] = 5.into()).await;
    cluster.until(SCALER, |scaler| reason(scaler, "ScalingActive") == "ScalingDisabled").await;
}

#[tokio::test]
async fn what_users_define_can_be_scaled_too() {
    let (cluster, meter) = measured().await;
    let scale = json!({ "specReplicasPath": ".spec.cars", "statusReplicasPath": ".status.cars", "labelSelectorPath": ".status.found" });
    let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let definition = json!({
        "metadata": { "name": "trains.example.com" },
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": { "plural": "trains", "kind": "Train" },
            "versions": [{
                "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
                "subresources": { "status": {}, "scale": scale },
            }],
        },
    });
    cluster.create("apiextensions.k8s.io", "customresourcedefinitions", definition).await;
    let patience = std::time::Duration::from_secs(60);
    cluster.client.resource_within("example.com/v1", "Train", patience).await.unwrap();
    let train = ("example.com", "trains", "web");
    cluster.create(train.0, train.1, json!({ "metadata": { "name": "web" }, "spec": { "cars": 3 } })).await;
    let has = |train: &mut Value| {
        train["status"] = json!({ "cars": 3, "found": "app=web" });
        Ok(())
    };
    cluster.client.edit(&cluster.target(train).below("status"), has).await.unwrap();

    meter.set(QUEUE, 55);
    let metric = json!({ "type": "External", "external": {
        "metric": { "name": "queue" }, "target": { "type": "AverageValue", "averageValue": "10" } } });
    cluster.create(SCALER.0, SCALER.1, scaler("Train", json!({ "metrics": [metric] }))).await;
    cluster.until(train, |train| train["spec"]["cars"] == 6).await;
}

#[tokio::test]
async fn an_autoscaler_whose_status_is_refused_keeps_its_period() {
    let (cluster, mut config) = (Cluster::idle().await, HpaConfig::default());
    config.sync_period = std::time::Duration::from_millis(20);
    cluster.manage_as("a", move |manager| manager.with_hpa_config(config));
    refuse(&cluster, "UPDATE", "horizontalpodautoscalers/status", "true").await;
    deploy(&cluster, 2).await;
    cluster.create(SCALER.0, SCALER.1, scaler("Deployment", json!({}))).await;
    // With a back-off, so many reconciles would take a quarter of an hour.
    for _ in 0..16 {
        cluster.edit(WEB, |web| web["spec"]["replicas"] = 1.into()).await;
        cluster.until(WEB, |web| web["spec"]["replicas"] == 2).await;
    }
}
