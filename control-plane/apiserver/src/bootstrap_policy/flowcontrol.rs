//! The mandatory and suggested FlowSchemas and PriorityLevelConfigurations.
//!
//! Upstream: `k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap`.

use serde_json::{Value, json};

use super::rbac::list;

/// The group of both kinds.
pub(crate) const GROUP: &str = "flowcontrol.apiserver.k8s.io";
/// The resource of priority levels.
pub(crate) const LEVELS: &str = "prioritylevelconfigurations";
/// The resource of flow schemas.
pub(crate) const SCHEMAS: &str = "flowschemas";
/// The annotation that says whether the servers maintain an object's spec.
pub(crate) const AUTOUPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
/// The names of the mandatory objects of both kinds.
const MANDATORY: [&str; 2] = ["exempt", "catch-all"];
/// `queueLengthLimit`.
const QUEUE_LENGTH: i64 = 50;

/// Name, nominal concurrency shares, lendable percent, and queues with hand size.
type Level = (&'static str, i64, i64, Option<(i64, i64)>);

const ALL_LEVELS: [Level; 8] = [
    ("exempt", 0, 0, None),
    ("catch-all", 5, 0, None),
    ("system", 30, 33, Some((64, 6))),
    ("node-high", 40, 25, Some((64, 6))),
    ("leader-election", 10, 0, Some((16, 4))),
    ("workload-high", 40, 50, Some((128, 6))),
    ("workload-low", 100, 90, Some((128, 6))),
    ("global-default", 20, 50, Some((128, 6))),
];

/// Name, priority level, matching precedence, distinguisher method, subjects and rules.
type Schema =
    (&'static str, &'static str, i64, &'static str, &'static [&'static str], &'static [&'static str]);

const MANAGER: &str = "user:system:kube-controller-manager";
const SCHEDULER: &str = "user:system:kube-scheduler";
const NODES: &[&str] = &["group:system:nodes"];
const EVERYBODY: &[&str] = &["group:system:unauthenticated", "group:system:authenticated"];
const EVERYTHING: &[&str] = &["* * * wide", "path * *"];
/// The ServiceAccounts are those of `kube-system`.
const ACCOUNTS: &[&str] = &["account:*"];
const LEASES: &str = "get,create,update coordination.k8s.io leases";

const ALL_SCHEMAS: [Schema; 13] = [
    ("exempt", "exempt", 1, "", &["group:system:masters"], EVERYTHING),
    ("probes", "exempt", 2, "", EVERYBODY, &["path get /healthz,/readyz,/livez"]),
    (
        "system-leader-election",
        "leader-election",
        100,
        "ByUser",
        &[MANAGER, SCHEDULER, "account:*"],
        &[LEASES],
    ),
    (
        "endpoint-controller",
        "workload-high",
        150,
        "ByUser",
        &[MANAGER, "account:endpoint-controller", "account:endpointslicemirroring-controller"],
        &["get,create,update core endpoints"],
    ),
    (
        "workload-leader-election",
        "leader-election",
        200,
        "ByUser",
        ACCOUNTS,
        &["get,create,update core endpoints,configmaps", LEASES],
    ),
    (
        "system-node-high",
        "node-high",
        400,
        "ByUser",
        NODES,
        &["* core nodes,nodes/status wide", "* coordination.k8s.io leases"],
    ),
    ("system-nodes", "system", 500, "ByUser", NODES, EVERYTHING),
    ("kube-controller-manager", "workload-high", 800, "ByNamespace", &[MANAGER], EVERYTHING),
    ("kube-scheduler", "workload-high", 800, "ByNamespace", &[SCHEDULER], EVERYTHING),
    ("kube-system-service-accounts", "workload-high", 900, "ByNamespace", ACCOUNTS, EVERYTHING),
    ("service-accounts", "workload-low", 9000, "ByUser", &["group:system:serviceaccounts"], EVERYTHING),
    ("global-default", "global-default", 9900, "ByUser", EVERYBODY, EVERYTHING),
    ("catch-all", "catch-all", 10_000, "ByUser", EVERYBODY, EVERYTHING),
];

/// Whether the object of this name is mandatory.
pub(crate) fn is_mandatory(name: &str) -> bool {
    MANDATORY.contains(&name)
}

/// All priority levels.
pub(crate) fn levels() -> Vec<Value> {
    ALL_LEVELS.iter().map(level).collect()
}

/// All flow schemas.
pub(crate) fn schemas() -> Vec<Value> {
    ALL_SCHEMAS.iter().map(schema).collect()
}

/// All objects, each with its resource.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, Value)> {
    let levels = levels().into_iter().map(|level| (LEVELS, level));
    levels.chain(schemas().into_iter().map(|schema| (SCHEMAS, schema)))
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({
        "kind": kind,
        "apiVersion": format!("{GROUP}/v1"),
        "metadata": { "name": name, "annotations": { AUTOUPDATE: "true" } },
        "spec": spec,
    })
}

fn level(&(name, shares, lent, queues): &Level) -> Value {
    let mut own = json!({ "nominalConcurrencyShares": shares, "lendablePercent": lent });
    let (kind, field) = if name == "exempt" { ("Exempt", "exempt") } else { ("Limited", "limited") };
    if kind == "Limited" {
        own["limitResponse"] = match queues {
            None => json!({ "type": "Reject" }),
            Some((queues, hand)) => json!({
                "type": "Queue",
                "queuing": { "queues": queues, "handSize": hand, "queueLengthLimit": QUEUE_LENGTH },
            }),
        };
    }
    object("PriorityLevelConfiguration", name, json!({ "type": kind, field: own }))
}

fn schema(&(name, level, precedence, flows, subjects, rules): &Schema) -> Value {
    let mut policy = json!({ "subjects": subjects.iter().map(|text| subject(text)).collect::<Vec<_>>() });
    for rule in rules {
        let words: Vec<&str> = rule.split_whitespace().collect();
        let (field, rule) = match words.as_slice() {
            ["path", verbs, paths] => {
                ("nonResourceRules", json!({ "verbs": list(verbs), "nonResourceURLs": list(paths) }))
            }
            [verbs, groups, resources, wide @ ..] => {
                let mut rule = json!({
                    "verbs": list(verbs),
                    "apiGroups": list(groups),
                    "resources": list(resources),
                    "namespaces": ["*"],
                });
                if !wide.is_empty() {
                    rule["clusterScope"] = true.into();
                }
                ("resourceRules", rule)
            }
            _ => continue,
        };
        match policy[field].as_array_mut() {
            Some(rules) => rules.push(rule),
            None => policy[field] = json!([rule]),
        }
    }
    let mut spec = json!({
        "priorityLevelConfiguration": { "name": level },
        "matchingPrecedence": precedence,
        "rules": [policy],
    });
    if !flows.is_empty() {
        spec["distinguisherMethod"] = json!({ "type": flows });
    }
    object("FlowSchema", name, spec)
}

fn subject(text: &str) -> Value {
    match text.split_once(':') {
        Some(("user", name)) => json!({ "kind": "User", "user": { "name": name } }),
        Some(("group", name)) => json!({ "kind": "Group", "group": { "name": name } }),
        Some((_, name)) => {
            let account = json!({ "name": name, "namespace": "kube-system" });
            json!({ "kind": "ServiceAccount", "serviceAccount": account })
        }
        None => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Registry;
    use crate::scheme::normalize;

    #[test]
    fn what_is_built_in_is_whole_and_valid() {
        let registry = Registry::builtin();
        for (plural, object) in all() {
            let resource = registry.get(GROUP, "v1", plural).unwrap();
            let mut completed = object.clone();
            resource.set_defaults(&mut completed);
            let completed = normalize(completed, &resource.schema().unwrap()).unwrap();
            assert_eq!(completed["spec"], object["spec"], "servers would repair it for ever");
            assert_eq!(resource.validate(&completed, None), [], "{object}");
        }
    }
}
