//! What each metric of an autoscaler proposes, in the words that users and their tools know.

use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::object;
use skiff_schema::Quantity;

use super::metrics_api::{self, thousandths};
use super::metrics_client::{self, Figures};
use super::pods::{self, Groups};
use super::replica_calculator::{self, Goal, Tolerance};

/// What metrics are about.
pub(super) struct Subject<'a> {
    pub(super) figures: &'a dyn Figures,
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
    /// How its pods are found, and which these are.
    pub(super) selector: &'a str,
    pub(super) pods: &'a [Value],
    /// How many there should be, and are.
    pub(super) wanted: i32,
    pub(super) has: i32,
    pub(super) tolerance: Tolerance,
}

/// What a metric says.
pub(super) struct Advice {
    pub(super) replicas: i32,
    /// What it is called.
    pub(super) name: String,
    /// What is known of it now.
    pub(super) status: Value,
}

/// Why a metric says nothing.
pub(super) struct Failure {
    /// A word for programs.
    pub(super) reason: &'static str,
    pub(super) why: String,
    /// The same for who does not know which metric it is about.
    pub(super) whole: String,
}

/// What is proposed, its name, and what there is now.
type Found = Result<(i32, String, Value), String>;

impl Subject<'_> {
    /// Asks one metric.
    pub(super) async fn advice(&self, metric: &Value) -> Result<Advice, Failure> {
        let kind = object::text(metric, "type");
        let (field, reason) = match kind {
            "Resource" => ("resource", "FailedGetResourceMetric"),
            "ContainerResource" => ("containerResource", "FailedGetContainerResourceMetric"),
            "Pods" => ("pods", "FailedGetPodsMetric"),
            "Object" => ("object", "FailedGetObjectMetric"),
            "External" => ("external", "FailedGetExternalMetric"),
            _ => {
                let why = format!("unknown metric source type {kind:?}");
                return Err(Failure { reason: "InvalidMetricSourceType", whole: why.clone(), why });
            }
        };
        let source = &metric[field];
        let found = match kind {
            "Pods" => self.of_pods(source).await,
            "Object" => self.of_object(source).await,
            "External" => self.of_others(source).await,
            _ => self.of_resource(source).await,
        };
        match found {
            Ok((replicas, name, current)) => {
                let mut known = json!({ "current": current });
                for part in ["name", "container", "metric", "describedObject"] {
                    if let Some(value) = source.get(part) {
                        known[part] = value.clone();
                    }
                }
                Ok(Advice { replicas, name, status: json!({ "type": kind, field: known }) })
            }
            Err(why) => Err(Failure { reason, whole: whole(kind, source, &why), why }),
        }
    }

    async fn of_resource(&self, source: &Value) -> Found {
        let (resource, container) = (object::text(source, "name"), object::text(source, "container"));
        let target = &source["target"];
        let share = target["averageUtilization"].as_i64();
        let (measure, average) = match (thousandths(&target["averageValue"]), share) {
            (Some(average), _) => ("usage", Some(average)),
            (None, Some(_)) => ("utilization", None),
            _ => {
                return Err(
                    "invalid resource metric source: neither an average utilization target nor an average \
                            value (usage) target was set"
                        .to_owned(),
                );
            }
        };
        let failed = |why| format!("failed to get {resource} {measure}: {why}");
        let list = metrics_client::of_resources(self.figures, self.namespace, self.selector).await;
        let list =
            list.map_err(|why| failed(format!("unable to get metrics for resource {resource}: {why}")))?;
        let samples = metrics_api::of_resource(&list, resource, container);
        let groups = Groups::of(self.pods, samples, resource, object::now()).map_err(failed)?;
        let goal = match average {
            Some(average) => Goal::Average(average),
            None => {
                let requests = pods::requests(self.pods, resource, container).map_err(failed)?;
                Goal::Share { percent: share.unwrap_or(0), requests }
            }
        };
        let found =
            replica_calculator::from_pods(self.wanted, &goal, self.tolerance, groups).map_err(failed)?;
        let mut current = json!({ "averageValue": amount(resource, found.average) });
        let name = match found.percent {
            None => format!("{resource} resource"),
            Some(percent) => {
                current["averageUtilization"] = percent.into();
                let container = if container.is_empty() { "" } else { "container " };
                format!("{resource} {container}resource utilization (percentage of request)")
            }
        };
        Ok((found.replicas, name, current))
    }

    async fn of_pods(&self, source: &Value) -> Found {
        let metric = &source["metric"];
        let name = object::text(metric, "name");
        let list = metrics_client::of_pods(self.figures, self.namespace, self.selector, metric).await;
        let list = list.map_err(|why| format!("unable to get metric {name}: {why}"))?;
        let groups = Groups::of(self.pods, metrics_api::of_pods(&list), "", object::now())?;
        let goal = Goal::Average(thousandths(&source["target"]["averageValue"]).unwrap_or(0));
        let found = replica_calculator::from_pods(self.wanted, &goal, self.tolerance, groups)?;
        let current = json!({ "averageValue": amount("", found.average) });
        Ok((found.replicas, format!("pods metric {name}"), current))
    }

    async fn of_object(&self, source: &Value) -> Found {
        let (metric, described) = (&source["metric"], &source["describedObject"]);
        let (kind, of) = (object::text(described, "kind"), object::text(described, "name"));
        let name = object::text(metric, "name");
        let failed = |why| format!("unable to get metric {name} on {kind} {}/{of}: {why}", self.namespace);
        let group = group(described);
        let resource = self.client.resource_of_group(group, kind);
        let resource = resource.ok_or_else(|| failed(unknown(kind, group)))?.qualified();
        let list = metrics_client::of_object(self.figures, self.namespace, &resource, of, metric).await;
        let value = metrics_api::sum(&list.map_err(failed)?);
        let is_average = source["target"]["type"] == "AverageValue";
        match self.of_value(value, &source["target"], is_average)? {
            Some((replicas, current)) if is_average => Ok((replicas, shown(metric), current)),
            Some((replicas, current)) => Ok((replicas, format!("{kind} metric {name}"), current)),
            None => Err(
                "invalid object metric source: neither a value target nor an average value target was set"
                    .to_owned(),
            ),
        }
    }

    async fn of_others(&self, source: &Value) -> Found {
        let metric = &source["metric"];
        let list = metrics_client::of_others(self.figures, self.namespace, metric).await;
        let value = metrics_api::sum(&list.map_err(|why| {
            let (name, selector) = (object::text(metric, "name"), selector(&metric["selector"]));
            format!("unable to get external metric {}/{name}/{selector}: {why}", self.namespace)
        })?);
        let target = &source["target"];
        match self.of_value(value, target, !target["averageValue"].is_null())? {
            Some((replicas, current)) => Ok((replicas, shown(metric), current)),
            None => Err(
                "invalid external metric source: neither a value target nor an average value target was set"
                    .to_owned(),
            ),
        }
    }

    /// From one value for all pods; `None` without a target.
    fn of_value(&self, value: i64, target: &Value, is_average: bool) -> Result<Option<(i32, Value)>, String> {
        let field = if is_average { "averageValue" } else { "value" };
        let Some(target) = thousandths(&target[field]) else { return Ok(None) };
        let (replicas, now) = match is_average {
            true => replica_calculator::from_parts(self.has, value, target, self.tolerance),
            false => {
                let serving = pods::serving(self.pods)?;
                (replica_calculator::from_value(self.wanted, value, target, self.tolerance, serving), value)
            }
        };
        Ok(Some((replicas, json!({ field: amount("", now) }))))
    }
}

/// The group that a reference names.
pub(super) fn group(reference: &Value) -> &str {
    object::text(reference, "apiVersion").split_once('/').map_or("", |(group, _)| group)
}

/// That nothing is known of a kind.
pub(super) fn unknown(kind: &str, group: &str) -> String {
    format!("no matches for kind {kind:?} in group {group:?}")
}

fn whole(kind: &str, source: &Value, why: &str) -> String {
    let name = object::text(source, "metric.name");
    let is_average = !source["target"]["averageValue"].is_null();
    match kind {
        "Pods" => format!("failed to get pods metric value: {why}"),
        "Object" if is_average => {
            format!("failed to get object metric value: failed to get {name} object metric: {why}")
        }
        "Object" => format!("failed to get object metric value: {why}"),
        "External" if is_average => {
            format!("failed to get {name} external metric value: failed to get {name} external metric: {why}")
        }
        "External" => {
            format!("failed to get {name} external metric value: failed to get external metric {name}: {why}")
        }
        "ContainerResource" => {
            format!("failed to get {} container metric value: {why}", object::text(source, "container"))
        }
        _ => format!("failed to get {} resource metric value: {why}", object::text(source, "name")),
    }
}

/// Thousandths as objects hold them: memory in the units that people know.
fn amount(resource: &str, thousandths: i64) -> String {
    let amount = Quantity::from_nanos(i128::from(thousandths) * 1_000_000);
    if resource == "memory" { amount.in_binary().to_string() } else { amount.to_string() }
}

fn shown(metric: &Value) -> String {
    format!("external metric {}({})", object::text(metric, "name"), selector(&metric["selector"]))
}

/// A selector as Go prints it, which some programs look for.
fn selector(selector: &Value) -> String {
    if selector.is_null() {
        return "nil".to_owned();
    }
    let mut labels: Vec<_> = selector["matchLabels"].as_object().into_iter().flatten().collect();
    labels.sort_by_key(|(name, _)| *name);
    let labels =
        labels.into_iter().map(|(name, value)| format!("{name}: {},", value.as_str().unwrap_or_default()));
    let expressions = selector["matchExpressions"].as_array().into_iter().flatten().map(|one| {
        let values: Vec<&str> =
            one["values"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let (key, operator) = (object::text(one, "key"), object::text(one, "operator"));
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{}],}},", values.join(" "))
    });
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{}}},\
         MatchExpressions:[]LabelSelectorRequirement{{{}}},}}",
        labels.collect::<String>(),
        expressions.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_and_selectors_are_told_as_upstream_does() {
        assert_eq!((amount("cpu", 250), amount("cpu", 2000)), ("250m".to_owned(), "2".to_owned()));
        assert_eq!(amount("memory", 71_421_952_000), "69748Ki");
        assert_eq!(selector(&Value::Null), "nil");
        let all = json!({
            "matchLabels": { "b": "2", "a": "1" },
            "matchExpressions": [{ "key": "k", "operator": "In", "values": ["x", "y"] }],
        });
        assert_eq!(
            selector(&all),
            "&LabelSelector{MatchLabels:map[string]string{a: 1,b: 2,},MatchExpressions:[]LabelSelectorRequirement{\
             LabelSelectorRequirement{Key:k,Operator:In,Values:[x y],},},}"
        );
    }
}
