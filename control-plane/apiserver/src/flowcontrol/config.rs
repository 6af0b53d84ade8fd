//! Computes the concurrency limits and the matching order from the API objects.
//!
//! Upstream: `digestConfigObjects` in `k8s.io/apiserver/pkg/util/flowcontrol`.

use std::sync::Arc;

use serde_json::Value;

use super::flow_schema::FlowSchema;
use super::priority_level::Limits;
use crate::bootstrap_policy::flowcontrol as flows;
use crate::object;

/// The effective priority levels and FlowSchemas.
pub(super) struct Config {
    /// The name, UID and limits of each level.
    pub(super) levels: Vec<(Arc<str>, String, Limits)>,
    /// The FlowSchemas whose level exists, in matching order.
    pub(super) schemas: Vec<FlowSchema>,
}

impl Config {
    /// Divides the server's seats among the levels. Missing mandatory objects are replaced by their defaults.
    pub(super) fn of(levels: &[Value], schemas: &[Value], seats: usize) -> Config {
        let (levels, schemas) = (whole(levels, flows::levels()), whole(schemas, flows::schemas()));
        let shares = levels.iter().map(shares_of).fold(0, usize::saturating_add);
        let read = |level: &Value| {
            let text = |path| object::text(level, path);
            (text("metadata.name").into(), text("metadata.uid").to_owned(), limits(level, shares, seats))
        };
        let levels: Vec<(Arc<str>, String, Limits)> = levels.iter().map(read).collect();
        let mut schemas: Vec<FlowSchema> = schemas.iter().map(FlowSchema::read).collect();
        schemas.retain(|schema| levels.iter().any(|(name, ..)| *name == schema.level));
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        Config { levels, schemas }
    }
}

/// The objects, plus the mandatory defaults that are missing.
fn whole(objects: &[Value], builtin: Vec<Value>) -> Vec<Value> {
    let name = |object: &Value| object::text(object, "metadata.name").to_owned();
    let is_missing = |wanted: &Value| {
        flows::is_mandatory(&name(wanted)) && !objects.iter().any(|known| name(known) == name(wanted))
    };
    let missing: Vec<Value> = builtin.into_iter().filter(is_missing).collect();
    objects.iter().cloned().chain(missing).collect()
}

fn is_exempt(level: &Value) -> bool {
    object::text(level, "spec.type") == "Exempt"
}

/// A numeric field of a level's spec.
fn number(level: &Value, path: &str) -> Option<usize> {
    let own = level["spec"].get(if is_exempt(level) { "exempt" } else { "limited" })?;
    object::at(own, path)?.as_u64().and_then(|number| usize::try_from(number).ok())
}

fn shares_of(level: &Value) -> usize {
    number(level, "nominalConcurrencyShares").unwrap_or(0)
}

fn limits(level: &Value, shares: usize, seats: usize) -> Limits {
    let nominal = seats.saturating_mul(shares_of(level)).div_ceil(shares.max(1));
    let part = |percent: usize| nominal.saturating_mul(percent).saturating_add(50) / 100;
    let borrowed = number(level, "borrowingLimitPercent").map_or(seats, part);
    let queuing = |field: &str| number(level, &format!("limitResponse.queuing.{field}"));
    Limits {
        exempt: is_exempt(level),
        nominal,
        lendable: part(number(level, "lendablePercent").unwrap_or(0)).min(nominal),
        most: nominal.saturating_add(borrowed),
        queues: queuing("queues").and_then(|queues| u32::try_from(queues).ok()).unwrap_or(1),
        hand: queuing("handSize").unwrap_or(1),
        length: queuing("queueLengthLimit").unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::auth::{AuthorizerAttributes, User};

    /// The schema and the level of a request.
    fn class(settings: &Config, authz: &AuthorizerAttributes<'_>) -> (String, String) {
        let schema = settings.schemas.iter().find(|schema| schema.matches(authz)).unwrap();
        (schema.name.clone(), schema.level.to_string())
    }

    #[test]
    fn seats_are_divided_by_shares() {
        let settings = Config::of(&flows::levels(), &[], 600);
        let limits = |name: &str| settings.levels.iter().find(|(level, ..)| **level == *name).unwrap().2;
        let seats = |name| (limits(name).nominal, limits(name).reserved(), limits(name).most);
        assert_eq!(seats("workload-low"), (245, 24, 845));
        assert_eq!(seats("leader-election"), (25, 25, 625));
        assert_eq!(seats("system"), (74, 50, 674));
        assert_eq!(seats("catch-all"), (13, 13, 613));
        assert!(limits("exempt").exempt && limits("exempt").nominal == 0);
        assert_eq!((limits("catch-all").length, limits("system").length), (0, 50));
    }

    #[test]
    fn the_first_schema_that_fits_counts() {
        let mut schemas = flows::schemas();
        let mut own = schemas[12].clone();
        own["metadata"]["name"] = "own".into();
        own["spec"]["matchingPrecedence"] = 700.into();
        let rule =
            json!({ "verbs": ["list"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["c"] });
        own["spec"]["rules"][0] = json!({
            "subjects": [{ "kind": "ServiceAccount", "serviceAccount": { "name": "a", "namespace": "b" } }],
            "resourceRules": [rule],
        });
        let mut lost = own.clone();
        lost["metadata"]["name"] = "lost".into();
        lost["spec"]["matchingPrecedence"] = 600.into();
        lost["spec"]["priorityLevelConfiguration"]["name"] = "nowhere".into();
        schemas.extend([own, lost]);
        let settings = Config::of(&flows::levels(), &schemas, 600);
        let ask = |user: &User, verb: &str, resource: &str, namespace: &str, path: &str| {
            class(
                &settings,
                &AuthorizerAttributes { resource, namespace, path, ..AuthorizerAttributes::of(user, verb) },
            )
            .0
        };
        let groups = |groups: &[&str]| groups.iter().map(|group| (*group).to_owned()).collect::<Vec<_>>();
        let account = User::known("system:serviceaccount:b:a", groups(&["system:serviceaccounts"]));
        assert_eq!(ask(&account, "list", "pods", "c", ""), "own");
        for (verb, resource, namespace, path) in [
            ("get", "pods", "c", ""),
            ("list", "pods", "", ""),
            ("list", "pods", "d", ""),
            ("get", "", "", "/version"),
        ] {
            assert_eq!(ask(&account, verb, resource, namespace, path), "service-accounts");
        }
        let (node, admin) = (User::known("n", groups(&["system:nodes"])), User::server());
        assert_eq!(ask(&node, "update", "nodes", "", ""), "system-node-high");
        assert_eq!(ask(&node, "list", "pods", "", ""), "system-nodes");
        assert_eq!(ask(&admin, "delete", "pods", "c", ""), "exempt");
        assert_eq!(ask(&User::anonymous(), "get", "", "", "/readyz"), "probes");
        assert_eq!(ask(&User::anonymous(), "get", "", "", "/version"), "global-default");
    }

    #[test]
    fn without_objects_there_are_levels_all_the_same() {
        let settings = Config::of(&[], &[], 10);
        assert_eq!(settings.levels.len(), 2);
        let user = User::anonymous();
        let authz = AuthorizerAttributes { path: "/version", ..AuthorizerAttributes::of(&user, "get") };
        assert_eq!(class(&settings, &authz), ("catch-all".to_owned(), "catch-all".to_owned()));
    }
}
