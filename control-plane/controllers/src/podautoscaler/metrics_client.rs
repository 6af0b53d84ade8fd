//! Where figures come from: the APIs of metrics, which other programs serve behind this one.

use std::time::Duration;

use futures::future::BoxFuture;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::selector::LabelSelector;

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(30);
/// What stands for itself in a path and a query.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Asks the APIs of metrics: `metrics.k8s.io`, `custom.metrics.k8s.io`, `external.metrics.k8s.io`.
pub trait Figures: Send + Sync {
    /// What a GET of a path with its query answers.
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>>;
}

impl Figures for Client {
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
        Client::ask(self, path)
    }
}

async fn ask(figures: &dyn Figures, path: &str) -> Result<Value> {
    let answer = tokio::time::timeout(PATIENCE, figures.ask(path)).await;
    answer.unwrap_or_else(|_| Err(Error::new(504, "Timeout", "the API did not answer in time")))
}

fn encoded(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, PLAIN)
}

/// Who asks for what no program serves is told what that was, as by other clients.
fn told(error: &Error, what: &str) -> String {
    match error.code() {
        503 => format!("the server is currently unable to handle the request (get {what})"),
        _ if *error == Error::unknown_resource() => format!("{error} (get {what})"),
        _ => error.to_string(),
    }
}

fn filled(list: Value, api: &str) -> Result<Value, String> {
    match list["items"].as_array().is_none_or(Vec::is_empty) {
        true => Err(format!("no metrics returned from {api} metrics API")),
        false => Ok(list),
    }
}

/// What the pods of a selector use of processor and memory.
///
/// # Errors
/// A sentence.
pub(super) async fn of_resources(
    figures: &dyn Figures,
    namespace: &str,
    selector: &str,
) -> Result<Value, String> {
    let selector = encoded(selector);
    let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods?labelSelector={selector}");
    let list = ask(figures, &path).await.map_err(|error| {
        format!("unable to fetch metrics from resource metrics API: {}", told(&error, "pods.metrics.k8s.io"))
    })?;
    filled(list, "resource")
}

/// A metric of objects: of all pods of a selector, or of one object. `of` is the path to them
/// below the API.
async fn custom(figures: &dyn Figures, of: &str, metric: &Value, pods: &str) -> Result<Value, String> {
    let name = encoded(metric["name"].as_str().unwrap_or_default()).to_string();
    let mut query = Vec::new();
    if !pods.is_empty() {
        query.push(format!("labelSelector={}", encoded(pods)));
    }
    let selector = LabelSelector::text_of(&metric["selector"]);
    if !selector.is_empty() {
        query.push(format!("metricLabelSelector={}", encoded(&selector)));
    }
    let path = format!("{of}/{name}?{}", query.join("&"));
    let path = path.trim_end_matches('?');
    let version =
        async |version: &str| ask(figures, &format!("/apis/custom.metrics.k8s.io/{version}/{path}")).await;
    let answer = match version("v1beta2").await {
        // Many programs serve the older one alone.
        Err(error) if error == Error::unknown_resource() => version("v1beta1").await,
        answer => answer,
    };
    answer.map_err(|error| {
        let why = match error == Error::unknown_resource() {
            true => "no custom metrics API (custom.metrics.k8s.io) registered".to_owned(),
            false => told(&error, "custom.metrics.k8s.io"),
        };
        format!("unable to fetch metrics from custom metrics API: {why}")
    })
}

/// A metric of the pods of a selector.
///
/// # Errors
/// A sentence.
pub(super) async fn of_pods(
    figures: &dyn Figures,
    namespace: &str,
    selector: &str,
    metric: &Value,
) -> Result<Value, String> {
    let list = custom(figures, &format!("namespaces/{namespace}/pods/*"), metric, selector).await?;
    filled(list, "custom")
}

/// A metric of one object; `resource` is what it is, `ingresses.networking.k8s.io`.
///
/// # Errors
/// A sentence.
pub(super) async fn of_object(
    figures: &dyn Figures,
    namespace: &str,
    resource: &str,
    name: &str,
    metric: &Value,
) -> Result<Value, String> {
    let of = match resource {
        // An autoscaler sees no other namespace than its own.
        "namespaces" => format!("namespaces/{namespace}/metrics"),
        resource => format!("namespaces/{namespace}/{resource}/{}", encoded(name)),
    };
    let list = custom(figures, &of, metric, "").await?;
    match list["items"].as_array().map_or(0, Vec::len) {
        1 => Ok(list),
        count => Err(format!(
            "unable to fetch metrics from custom metrics API: the custom metrics API server returned {count} \
             results when we asked for exactly one"
        )),
    }
}

/// A metric of something outside of the cluster.
///
/// # Errors
/// A sentence.
pub(super) async fn of_others(
    figures: &dyn Figures,
    namespace: &str,
    metric: &Value,
) -> Result<Value, String> {
    let name = metric["name"].as_str().unwrap_or_default();
    let selector = LabelSelector::text_of(&metric["selector"]);
    let query =
        if selector.is_empty() { String::new() } else { format!("?labelSelector={}", encoded(&selector)) };
    let path =
        format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{}{query}", encoded(name));
    let list = ask(figures, &path).await.map_err(|error| {
        let what = format!("{name}.external.metrics.k8s.io");
        format!("unable to fetch metrics from external metrics API: {}", told(&error, &what))
    })?;
    filled(list, "external")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use parking_lot::Mutex;
    use serde_json::json;

    use super::*;

    /// Answers one path, and remembers all that were asked for.
    struct Program(&'static str, Value, Mutex<Vec<String>>);

    impl Figures for Program {
        fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
            self.2.lock().push(path.to_owned());
            let known = path.starts_with(self.0).then(|| self.1.clone());
            async move { known.ok_or_else(Error::unknown_resource) }.boxed()
        }
    }

    fn program(path: &'static str, items: Value) -> Program {
        Program(path, json!({ "items": items }), Mutex::default())
    }

    #[tokio::test]
    async fn both_versions_of_custom_metrics_are_asked() {
        let metric = json!({ "name": "hits", "selector": { "matchLabels": { "verb": "GET" } } });
        let old = program("/apis/custom.metrics.k8s.io/v1beta1/", json!([1]));
        of_pods(&old, "n", "app in (a,b)", &metric).await.unwrap();
        let path =
            "namespaces/n/pods/*/hits?labelSelector=app%20in%20%28a%2Cb%29&metricLabelSelector=verb%3DGET";
        let both =
            ["v1beta2", "v1beta1"].map(|version| format!("/apis/custom.metrics.k8s.io/{version}/{path}"));
        assert_eq!(*old.2.lock(), both);
        let none = of_pods(&program("/none", json!([])), "n", "a=b", &metric).await.unwrap_err();
        assert!(none.ends_with("API: no custom metrics API (custom.metrics.k8s.io) registered"), "{none}");
    }

    #[tokio::test]
    async fn an_object_has_one_value() {
        let metric = json!({ "name": "hits" });
        let two = program("/apis/custom.metrics.k8s.io/v1beta2/namespaces/n/", json!([1, 2]));
        assert!(
            of_object(&two, "n", "services", "web", &metric)
                .await
                .unwrap_err()
                .contains("returned 2 results")
        );
        of_object(&two, "n", "namespaces", "other", &metric).await.unwrap_err();
        let asked = two.2.lock();
        let paths = asked.iter().map(|path| path.split_once("/namespaces/").unwrap().1);
        assert_eq!(paths.collect::<Vec<_>>(), ["n/services/web/hits", "n/metrics/hits"]);
    }

    #[tokio::test]
    async fn what_is_not_served_is_named() {
        let nothing = program("/none", json!([]));
        let error = of_others(&nothing, "n", &json!({ "name": "queue" })).await.unwrap_err();
        assert_eq!(
            error,
            "unable to fetch metrics from external metrics API: the server could not find the requested resource \
             (get queue.external.metrics.k8s.io)"
        );
        let empty = program("/apis/metrics.k8s.io/v1beta1/namespaces/n/pods?labelSelector=a%3Db", json!([]));
        let error = of_resources(&empty, "n", "a=b").await.unwrap_err();
        assert_eq!(error, "no metrics returned from resource metrics API");
    }
}
