//! Requests to the resource, custom and external metrics APIs, which aggregated API servers serve.
//!
//! Upstream: `pkg/controller/podautoscaler/metrics`.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_kube::api::autoscaling::v2::MetricIdentifier;
use skiff_kube::{Client, Loopback, Request, escape, labels};
use skiff_status::{Error, Result};

use super::error::FetchError;
use super::metrics_api::{MetricList, MetricValue, PodMetrics};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A client of `metrics.k8s.io`, `custom.metrics.k8s.io` and `external.metrics.k8s.io`.
pub trait MetricsClient: Send + Sync {
    /// Returns the response to a GET of a path with its query.
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>>;
}

impl<C: Client + ?Sized> MetricsClient for C {
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
        async move {
            let body = self.send(Request::get(path.to_owned())).await?;
            serde_json::from_slice(&body).map_err(Error::internal)
        }
        .boxed()
    }
}

/// The cluster's own metrics APIs. A `dyn Loopback` is a [`MetricsClient`], but does not coerce to a `dyn` of it.
pub(super) struct ClusterMetricsClient(pub(super) Arc<dyn Loopback>);

impl MetricsClient for ClusterMetricsClient {
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
        (*self.0).ask(path)
    }
}

async fn list<T: DeserializeOwned>(client: &dyn MetricsClient, path: &str) -> Result<MetricList<T>> {
    match tokio::time::timeout(REQUEST_TIMEOUT, client.ask(path)).await {
        Ok(response) => Ok(MetricList::decode(&response?)),
        Err(_) => Err(Error::new(504, "Timeout", "the request to the metrics API timed out")),
    }
}

/// The query of the parameters that are not empty.
fn query(parameters: &[(&str, &str)]) -> String {
    let parameters = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<String> = parameters.map(|(name, value)| format!("{name}={}", escape(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

fn metric_selector(metric: &MetricIdentifier) -> String {
    metric.selector.as_ref().map(labels::format).unwrap_or_default()
}

fn non_empty<T: DeserializeOwned>(
    list: MetricList<T>,
    api: &'static str,
) -> Result<MetricList<T>, FetchError> {
    if list.len() == 0 { Err(FetchError::Empty(api)) } else { Ok(list) }
}

/// The CPU and memory usage of the pods that a selector matches.
pub(super) async fn resource_metrics(
    client: &dyn MetricsClient,
    namespace: &str,
    selector: &str,
) -> Result<MetricList<PodMetrics>, FetchError> {
    let query = query(&[("labelSelector", selector)]);
    let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods{query}");
    let failed =
        |error| FetchError::Request { api: "resource", resource: "pods.metrics.k8s.io".to_owned(), error };
    non_empty(list(client, &path).await.map_err(failed)?, "resource")
}

/// A custom metric of the objects at a path below the API's version.
async fn custom_metric(
    client: &dyn MetricsClient,
    objects: &str,
    selector: &str,
    metric: &MetricIdentifier,
) -> Result<MetricList<MetricValue>, FetchError> {
    let query = query(&[("labelSelector", selector), ("metricLabelSelector", &metric_selector(metric))]);
    // Many adapters serve only v1beta1.
    for version in ["v1beta2", "v1beta1"] {
        let path = format!("/apis/custom.metrics.k8s.io/{version}/{objects}/{}{query}", escape(&metric.name));
        match list(client, &path).await {
            Ok(list) => return Ok(list),
            Err(error) if error == Error::unknown_resource() => {}
            Err(error) => {
                return Err(FetchError::Request {
                    api: "custom",
                    resource: "custom.metrics.k8s.io".to_owned(),
                    error,
                });
            }
        }
    }
    Err(FetchError::NoCustomMetricsApi)
}

/// A custom metric of the pods that a selector matches.
pub(super) async fn pods_metric(
    client: &dyn MetricsClient,
    namespace: &str,
    selector: &str,
    metric: &MetricIdentifier,
) -> Result<MetricList<MetricValue>, FetchError> {
    non_empty(
        custom_metric(client, &format!("namespaces/{namespace}/pods/*"), selector, metric).await?,
        "custom",
    )
}

/// A custom metric of one object; `resource` is qualified, as in `ingresses.networking.k8s.io`.
pub(super) async fn object_metric(
    client: &dyn MetricsClient,
    namespace: &str,
    resource: &str,
    name: &str,
    metric: &MetricIdentifier,
) -> Result<MetricList<MetricValue>, FetchError> {
    let object = match resource {
        // An HPA can read the metrics of no namespace but its own.
        "namespaces" => format!("namespaces/{namespace}/metrics"),
        resource => format!("namespaces/{namespace}/{resource}/{}", escape(name)),
    };
    let list = custom_metric(client, &object, "", metric).await?;
    match list.len() {
        1 => Ok(list),
        count => Err(FetchError::NotExactlyOne(count)),
    }
}

/// A metric of something outside the cluster.
pub(super) async fn external_metric(
    client: &dyn MetricsClient,
    namespace: &str,
    metric: &MetricIdentifier,
) -> Result<MetricList<MetricValue>, FetchError> {
    let (name, query) = (&metric.name, query(&[("labelSelector", &metric_selector(metric))]));
    let path =
        format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{}{query}", escape(name));
    let failed = |error| FetchError::Request {
        api: "external",
        resource: format!("{name}.external.metrics.k8s.io"),
        error,
    };
    non_empty(list(client, &path).await.map_err(failed)?, "external")
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;
    use serde_json::{from_value, json};

    use super::*;

    /// Serves the paths with one prefix, and records all requests.
    struct FakeApi(&'static str, Value, Mutex<Vec<String>>);

    impl MetricsClient for FakeApi {
        fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
            self.2.lock().push(path.to_owned());
            let response = path.starts_with(self.0).then(|| self.1.clone());
            async move { response.ok_or_else(Error::unknown_resource) }.boxed()
        }
    }

    fn fake_api(path: &'static str, items: Value) -> FakeApi {
        FakeApi(path, json!({ "items": items }), Mutex::default())
    }

    #[tokio::test]
    async fn custom_metrics_fall_back_to_v1beta1() {
        let metric =
            from_value(json!({ "name": "hits", "selector": { "matchLabels": { "verb": "GET" } } })).unwrap();
        let old = fake_api("/apis/custom.metrics.k8s.io/v1beta1/", json!([1]));
        pods_metric(&old, "n", "app in (a,b)", &metric).await.unwrap();
        let path =
            "namespaces/n/pods/*/hits?labelSelector=app%20in%20%28a%2Cb%29&metricLabelSelector=verb%3DGET";
        let both =
            ["v1beta2", "v1beta1"].map(|version| format!("/apis/custom.metrics.k8s.io/{version}/{path}"));
        assert_eq!(*old.2.lock(), both);
        let none = pods_metric(&fake_api("/none", json!([])), "n", "a=b", &metric).await.unwrap_err();
        assert!(
            none.to_string().ends_with("API: no custom metrics API (custom.metrics.k8s.io) registered"),
            "{none}"
        );
    }

    #[tokio::test]
    async fn an_object_metric_has_exactly_one_value() {
        let metric = MetricIdentifier { name: "hits".to_owned(), selector: None };
        let two = fake_api("/apis/custom.metrics.k8s.io/v1beta2/namespaces/n/", json!([1, 2]));
        assert!(
            object_metric(&two, "n", "services", "web", &metric)
                .await
                .unwrap_err()
                .to_string()
                .contains("returned 2 results")
        );
        object_metric(&two, "n", "namespaces", "other", &metric).await.unwrap_err();
        let requests = two.2.lock();
        let paths = requests.iter().map(|path| path.split_once("/namespaces/").unwrap().1);
        assert_eq!(paths.collect::<Vec<_>>(), ["n/services/web/hits", "n/metrics/hits"]);
    }

    #[tokio::test]
    async fn errors_name_the_resource_that_is_not_served() {
        let nothing = fake_api("/none", json!([]));
        let error =
            external_metric(&nothing, "n", &MetricIdentifier { name: "queue".to_owned(), selector: None })
                .await
                .unwrap_err();
        assert_eq!(
            error.to_string(),
            "unable to fetch metrics from external metrics API: the server could not find the requested resource \
             (get queue.external.metrics.k8s.io)"
        );
        let empty = fake_api("/apis/metrics.k8s.io/v1beta1/namespaces/n/pods?labelSelector=a%3Db", json!([]));
        let error = resource_metrics(&empty, "n", "a=b").await.unwrap_err();
        assert_eq!(error.to_string(), "no metrics returned from resource metrics API");
    }
}
