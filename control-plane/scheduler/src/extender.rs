//! Extenders: HTTP services that filter and score nodes, or bind pods.
//!
//! Not implemented: `preemptVerb`. Upstream: `pkg/scheduler/extender.go` and `k8s.io/kube-scheduler/extender/v1`.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};
use skiff_kube::Cached;
use skiff_kube::core::{Node, Pod};
use skiff_tls::https;

use crate::config::ExtenderSpec;
use crate::framework::{MAX_NODE_SCORE, PodInfo};

const MAX_EXTENDER_SCORE: i64 = 10;
const MAX_RESPONSE_BYTES: usize = 32 << 20;
const MAX_MESSAGE_BYTES: usize = 1024;
pub(crate) const REJECTED: &str = "node(s) were not accepted by an extender";

/// By node: its weighted score, or why it is rejected.
pub(crate) type Verdicts = HashMap<String, Result<i64, String>>;

/// It names no URL, which may have a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExtenderError {
    #[error("cannot reach an extender: {}", https::root_cause(.0))]
    Transport(reqwest::Error),
    #[error("an extender has responded with {0}")]
    Status(reqwest::StatusCode),
    #[error("cannot read an extender's response: {0}")]
    Body(#[from] https::BodyError),
    #[error("an extender's response is no JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("an extender has failed: {0}")]
    Reported(String),
}

pub(crate) struct Extender {
    pub(crate) spec: ExtenderSpec,
    pub(crate) client: reqwest::Client,
}

/// Go matches names without regard to case, and extenders use both spellings.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let found = object.as_object().into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn message(value: &Value) -> Option<String> {
    value
        .as_str()
        .filter(|text| !text.is_empty())
        .map(|text| text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned())
}

impl Extender {
    pub(crate) fn is_interested(&self, pod: &PodInfo) -> bool {
        let managed = &self.spec.managed_resources;
        managed.is_empty() || managed.iter().any(|resource| pod.requests.get(&resource.name) > 0)
    }

    async fn post(&self, verb: &str, body: Value) -> Result<Value, ExtenderError> {
        let url = format!("{}/{verb}", self.spec.url_prefix.trim_end_matches('/'));
        let request = self.client.post(url).header("content-type", "application/json").body(body.to_string());
        let response = request.send().await.map_err(|error| ExtenderError::Transport(error.without_url()))?;
        if !response.status().is_success() {
            return Err(ExtenderError::Status(response.status()));
        }
        let result: Value = serde_json::from_slice(&https::read_body(response, MAX_RESPONSE_BYTES).await?)?;
        message(field(&result, "Error")).map_or(Ok(result), |error| Err(ExtenderError::Reported(error)))
    }

    fn arguments(&self, pod: &Cached<Pod>, nodes: &[Cached<Node>]) -> Result<Value, serde_json::Error> {
        let pod: Value = serde_json::from_slice(pod.json())?;
        if self.spec.node_cache_capable {
            let names: Vec<&str> = nodes.iter().map(|node| node.name()).collect();
            return Ok(json!({ "Pod": pod, "NodeNames": names }));
        }
        let nodes = nodes
            .iter()
            .map(|node| serde_json::from_slice(node.json()))
            .collect::<Result<Vec<Value>, _>>()?;
        Ok(json!({ "Pod": pod, "Nodes": { "metadata": {}, "items": nodes } }))
    }

    pub(crate) async fn bind(&self, pod: &PodInfo, node: &str) -> Result<(), ExtenderError> {
        let body = json!({ "PodName": pod.key.name, "PodNamespace": pod.key.namespace, "PodUID": pod.uid, "Node": node });
        self.post(&self.spec.bind_verb, body).await.map(drop)
    }
}

fn apply_filter(result: &Value, nodes: &mut Vec<Cached<Node>>, verdicts: &mut Verdicts) {
    let listed = items(&field(result, "Nodes")["items"]).map(|node| &node["metadata"]["name"]);
    let accepted: HashSet<&str> =
        items(field(result, "NodeNames")).chain(listed).filter_map(Value::as_str).collect();
    for node in nodes.extract_if(.., |node| !accepted.contains(node.name())) {
        let reason = ["FailedAndUnresolvableNodes", "FailedNodes"]
            .iter()
            .find_map(|list| message(&field(result, list)[node.name()]));
        verdicts.insert(node.name().to_owned(), Err(reason.unwrap_or_else(|| REJECTED.to_owned())));
    }
}

fn apply_scores(result: &Value, weight: i64, verdicts: &mut Verdicts) {
    for entry in items(result) {
        if let Some(Ok(total)) = verdicts.get_mut(field(entry, "Host").as_str().unwrap_or_default()) {
            let score = field(entry, "Score").as_i64().unwrap_or(0).saturating_mul(weight);
            *total = total.saturating_add(score.saturating_mul(MAX_NODE_SCORE / MAX_EXTENDER_SCORE));
        }
    }
}

/// Passes the feasible nodes through each filter in turn, and has the rest scored.
pub(crate) async fn consult(
    extenders: &[Extender],
    info: &PodInfo,
    pod: &Cached<Pod>,
    mut nodes: Vec<Cached<Node>>,
) -> Result<Verdicts, ExtenderError> {
    let extenders: Vec<&Extender> =
        extenders.iter().filter(|extender| extender.is_interested(info)).collect();
    let mut verdicts: Verdicts = nodes.iter().map(|node| (node.name().to_owned(), Ok(0))).collect();
    for extender in &extenders {
        if !extender.spec.filter_verb.is_empty() && !nodes.is_empty() {
            match extender.post(&extender.spec.filter_verb, extender.arguments(pod, &nodes)?).await {
                Ok(result) => apply_filter(&result, &mut nodes, &mut verdicts),
                Err(error) if extender.spec.ignorable => {
                    tracing::debug!(%error, "skipping an ignorable extender")
                }
                Err(error) => return Err(error),
            }
        }
    }
    for extender in &extenders {
        if !extender.spec.prioritize_verb.is_empty() && nodes.len() > 1 {
            match extender.post(&extender.spec.prioritize_verb, extender.arguments(pod, &nodes)?).await {
                Ok(result) => apply_scores(&result, extender.spec.weight, &mut verdicts),
                Err(error) => tracing::debug!(%error, "scoring without an extender"),
            }
        }
    }
    Ok(verdicts)
}
