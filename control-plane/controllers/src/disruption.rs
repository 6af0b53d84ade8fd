//! Disruption budgets: how many pods may be evicted now.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::selector::LabelSelector;
use skiff_apiserver::storage::Stored;

use crate::amount;
use crate::conditions;
use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::pod::Pod;
use crate::work::Work;

/// How many owners a pod has above each other, at most.
const MOST_OWNERS: usize = 4;
/// Seconds after which an eviction that did not happen is forgotten.
const EVICTION_SECONDS: i64 = 120;

/// Looks after all budgets.
pub(crate) struct Budgets {
    budgets: Lister,
    pods: Lister,
    /// Whoever makes pods, and says how many there should be.
    scales: Vec<Lister>,
}

fn selector(budget: &Value) -> Option<LabelSelector> {
    LabelSelector::from_object(budget["spec"].get("selector")?).ok()
}

impl Budgets {
    pub(crate) fn new(client: &Client) -> Result<Budgets> {
        let scales = [
            ("apps", "replicasets"),
            ("apps", "deployments"),
            ("apps", "statefulsets"),
            ("", "replicationcontrollers"),
        ];
        let scales = scales.iter().map(|(group, plural)| Lister::new(client, group, plural));
        Ok(Budgets {
            budgets: Lister::new(client, "policy", "poddisruptionbudgets")?,
            pods: Lister::new(client, "", "pods")?,
            scales: scales.collect::<Result<_>>()?,
        })
    }

    fn selecting(&self, pod: &Stored) -> Vec<Key> {
        let selects = |budget: &&std::sync::Arc<Stored>| {
            let selector = budget.value().ok().and_then(|budget| selector(&budget));
            selector.is_some_and(|selector| selector.matches(|label| pod.label(label)))
        };
        self.budgets.within(pod.namespace()).iter().filter(selects).map(|budget| Key::of(budget)).collect()
    }

    /// How many pods there should be, as whoever makes them says; the name of one that does not
    /// say it where there is one.
    fn expected(&self, pods: &[Pod]) -> Result<Result<i64, String>> {
        let mut owners: BTreeMap<(String, String), i64> = BTreeMap::new();
        for pod in pods {
            let mut of = pod.stored.clone();
            // Up from the pod to whoever has no owner: a deployment counts, not its replica sets.
            // Objects that own each other have no end.
            for _ in 0..MOST_OWNERS {
                let Some(owner) = of.controller().cloned() else { break };
                let lister = self.scales.iter().find(|lister| lister.kind() == &*owner.kind);
                match lister.and_then(|lister| lister.get(&Key::new(of.namespace(), &owner.name))) {
                    Some(next) => of = next,
                    None if of.controller() == pod.stored.controller() => {
                        return Ok(Err(format!("{} {}", owner.kind, owner.name)));
                    }
                    None => break,
                }
            }
            if of.name() == pod.name() && of.controller().is_none() {
                return Ok(Err(format!("pod {}", pod.name())));
            }
            let object = of.value()?;
            let wanted = object["spec"]["replicas"].as_i64().unwrap_or(1);
            owners.insert((object::text(&object, "kind").to_owned(), of.name().to_owned()), wanted);
        }
        Ok(Ok(owners.values().sum()))
    }

    /// Pods that should be there, and that must serve; or why that is not known.
    fn wanted(&self, spec: &Value, pods: &[Pod]) -> Result<Result<(i64, i64), String>> {
        let most = spec.get("maxUnavailable").filter(|value| !value.is_null());
        let least = spec.get("minAvailable").filter(|value| !value.is_null());
        if let (None, Some(count)) = (most, least.and_then(Value::as_i64)) {
            return Ok(Ok((pods.len() as i64, count)));
        }
        let expected = match self.expected(pods)? {
            Ok(expected) => expected,
            Err(unknown) => {
                return Ok(Err(format!("it is not known how many pods there should be: {unknown}")));
            }
        };
        let must = match most {
            Some(most) => expected - amount::resolve(most, expected, true).unwrap_or(0),
            None => amount::resolve(least.unwrap_or(&json!(1)), expected, true).unwrap_or(expected),
        };
        Ok(Ok((expected, must.max(0))))
    }
}

#[async_trait]
impl Controller for Budgets {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        std::iter::once(&self.budgets).chain(&self.scales).chain([&self.pods]).collect()
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind == self.budgets.kind() {
            return itself(change);
        }
        if kind == self.pods.kind() {
            let mut due: Vec<Key> = sides(change).flat_map(|pod| self.selecting(pod)).collect();
            due.dedup();
            return due;
        }
        // A size may have changed.
        let namespace = sides(change).next().map_or("", |object| object.namespace());
        self.budgets.within(namespace).iter().map(|budget| Key::of(budget)).collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.budgets.get(key) else { return Ok(None) };
        let budget = stored.value()?;
        let Some(selector) = selector(&budget) else { return Ok(None) };
        let mut pods = self.pods.within(&key.namespace);
        pods.retain(|pod| selector.matches(|label| pod.label(label)));
        let mut pods = Pod::all(&pods)?;
        pods.retain(|pod| !pod.is_over());
        let now = object::now();
        // Evictions that were allowed and have not happened yet.
        let mut pending = budget["status"]["disruptedPods"].as_object().cloned().unwrap_or_default();
        pending.retain(|name, time| {
            let since = time.as_str().and_then(|time| chrono::DateTime::parse_from_rfc3339(time).ok());
            let fresh = since.is_some_and(|since| since.timestamp() + EVICTION_SECONDS > now);
            fresh && pods.iter().any(|pod| pod.name() == name && !pod.is_deleting())
        });
        let serves = |pod: &&Pod| pod.is_ready() && !pod.is_deleting() && !pending.contains_key(pod.name());
        let healthy = pods.iter().filter(serves).count() as i64;
        let mut status = json!({});
        conditions::keep(&mut status, &budget);
        let (expected, must, allowed) = match self.wanted(&budget["spec"], &pods)? {
            Ok((expected, must)) => {
                let allowed = if expected > 0 { (healthy - must).max(0) } else { 0 };
                let (holds, reason) =
                    if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
                conditions::set(&mut status, "DisruptionAllowed", holds, reason, "");
                (expected, must, allowed)
            }
            Err(problem) => {
                conditions::set(&mut status, "DisruptionAllowed", "False", "SyncFailed", &problem);
                (0, 0, 0)
            }
        };
        status["currentHealthy"] = healthy.into();
        status["desiredHealthy"] = must.into();
        status["disruptionsAllowed"] = allowed.into();
        status["expectedPods"] = expected.into();
        status["observedGeneration"] = budget["metadata"]["generation"].clone();
        if !pending.is_empty() {
            status["disruptedPods"] = pending.clone().into();
        }
        work.report(&self.budgets, key, &budget, status).await?;
        Ok((!pending.is_empty()).then(|| Duration::from_secs(EVICTION_SECONDS.unsigned_abs())))
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Budgets::new(&context.legacy.client)?);
    Ok(())
}
