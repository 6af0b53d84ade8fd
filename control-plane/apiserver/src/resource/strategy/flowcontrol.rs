//! Validation of FlowSchemas and PriorityLevelConfigurations.
//!
//! Upstream: `pkg/apis/flowcontrol/validation`.

use serde_json::Value;

use super::Names;
use crate::bootstrap_policy::flowcontrol as flows;
use crate::error::Cause;
use crate::object;

/// The wildcard.
const ANY: &str = "*";
const MAX_PRECEDENCE: i64 = 10_000;
const MAX_QUEUES: i64 = 10_000_000;
/// The hash bits available for shuffle sharding.
const MAX_BITS: f64 = 60.0;
const VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
/// The subject kinds, and the field of each.
const SUBJECTS: [(&str, &str); 3] =
    [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];

fn items<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Validates a FlowSchema.
pub(super) fn schema(schema: &Value, _: Option<&Value>) -> Vec<Cause> {
    let (spec, name) = (&schema["spec"], object::text(schema, "metadata.name"));
    let mut causes = Vec::new();
    let precedence = spec["matchingPrecedence"].as_i64().unwrap_or(0);
    let problem = match precedence {
        ..=0 => Some("must be a positive value".to_owned()),
        1 if name != "exempt" => {
            Some("only the schema named 'exempt' may have matchingPrecedence 1".to_owned())
        }
        _ => (precedence > MAX_PRECEDENCE).then(|| format!("must not be greater than {MAX_PRECEDENCE}")),
    };
    let at = "spec.matchingPrecedence";
    causes.extend(problem.map(|problem| Cause::invalid(at, &spec["matchingPrecedence"], problem)));
    let flows = object::text(spec, "distinguisherMethod.type");
    let known = ["ByNamespace", "ByUser"];
    if spec["distinguisherMethod"].is_object() && !known.contains(&flows) {
        causes.push(Cause::unsupported("spec.distinguisherMethod.type", flows, &known));
    }
    let (at, level) =
        ("spec.priorityLevelConfiguration.name", object::text(spec, "priorityLevelConfiguration.name"));
    match Names::Subdomain.problem(level) {
        _ if level.is_empty() => causes.push(Cause::required(at, "must reference a priority level")),
        problem => causes.extend(problem.map(|problem| Cause::invalid(at, &level.into(), problem))),
    }
    for (index, policy) in items(spec, "rules").iter().enumerate() {
        causes.extend(check_policy(policy, &format!("spec.rules[{index}]")));
    }
    causes.extend(check_fixed(schema, flows::schemas()));
    causes
}

/// The spec of a mandatory object is immutable.
fn check_fixed(object: &Value, builtin: Vec<Value>) -> Option<Cause> {
    let name = object::text(object, "metadata.name");
    if !flows::is_mandatory(name) {
        return None;
    }
    let mut wanted = builtin.into_iter().find(|wanted| object::text(wanted, "metadata.name") == name)?;
    let (spec, wanted) = (&object["spec"], &mut wanted["spec"]);
    let mut but = "";
    if wanted.get("exempt").is_some() {
        wanted["exempt"] = spec["exempt"].clone();
        but = " except the 'spec.exempt' field";
    }
    let why = format!("spec of '{name}'{but} must equal the fixed value");
    (spec != wanted).then(|| Cause::invalid("spec", spec, why))
}

fn check_policy(policy: &Value, at: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let subjects = items(policy, "subjects");
    if subjects.is_empty() {
        causes.push(Cause::required(format!("{at}.subjects"), "subjects must contain at least one value"));
    }
    for (index, subject) in subjects.iter().enumerate() {
        causes.extend(check_subject(subject, &format!("{at}.subjects[{index}]")));
    }
    let (resources, paths) = (items(policy, "resourceRules"), items(policy, "nonResourceRules"));
    if resources.is_empty() && paths.is_empty() {
        let why = "at least one of resourceRules and nonResourceRules has to be non-empty";
        causes.push(Cause::required(at, why));
    }
    for (index, rule) in resources.iter().enumerate() {
        let at = format!("{at}.resourceRules[{index}]");
        causes.extend(check_verbs(rule, &at));
        let group = "resource rules must supply at least one api group";
        causes.extend(check_list(rule, &at, "apiGroups", group, "api groups"));
        let resource = "resource rules must supply at least one resource";
        causes.extend(check_list(rule, &at, "resources", resource, "resources"));
        causes.extend(check_namespaces(rule, &at));
    }
    for (index, rule) in paths.iter().enumerate() {
        let at = format!("{at}.nonResourceRules[{index}]");
        causes.extend(check_verbs(rule, &at));
        let none = "nonResourceURLs must contain at least one value";
        causes.extend(check_list(rule, &at, "nonResourceURLs", none, "non-resource URLs"));
        for (index, path) in
            items(rule, "nonResourceURLs").iter().enumerate().filter(|(_, path)| *path != ANY)
        {
            let problem = path_problem(path.as_str().unwrap_or_default());
            causes.extend(
                problem.map(|why| Cause::invalid(format!("{at}.nonResourceURLs[{index}]"), path, why)),
            );
        }
    }
    causes
}

/// A list must not be empty, and `*` must be its only entry.
fn check_list(rule: &Value, at: &str, field: &str, none: &str, what: &str) -> Option<Cause> {
    let (list, at) = (items(rule, field), format!("{at}.{field}"));
    if list.is_empty() {
        return Some(Cause::required(at, none));
    }
    let why = format!("if '*' is present, must not specify other {what}");
    (list.len() > 1 && list.iter().any(|one| one == ANY)).then(|| Cause::invalid(at, &rule[field], why))
}

fn check_verbs(rule: &Value, at: &str) -> Option<Cause> {
    let wrong = check_list(rule, at, "verbs", "verbs must contain at least one value", "verbs");
    wrong.or_else(|| {
        let mut verbs = items(rule, "verbs").iter().filter_map(Value::as_str);
        let unknown = verbs.find(|verb| *verb != ANY && !VERBS.contains(verb))?;
        Some(Cause::unsupported(format!("{at}.verbs"), unknown, VERBS))
    })
}

fn check_namespaces(rule: &Value, at: &str) -> Vec<Cause> {
    let namespaces = items(rule, "namespaces");
    if namespaces.is_empty() && object::flag(rule, "clusterScope") {
        return Vec::new();
    }
    let none = "resource rules that are not cluster scoped must supply at least one namespace";
    let mut causes: Vec<Cause> = check_list(rule, at, "namespaces", none, "namespaces").into_iter().collect();
    for (index, namespace) in namespaces.iter().enumerate().filter(|(_, namespace)| *namespace != ANY) {
        let problem = Names::Label.problem(namespace.as_str().unwrap_or_default());
        causes.extend(problem.map(|problem| {
            let why = format!("each member of this list must be '*' or a DNS-1123 label; {problem}");
            Cause::invalid(format!("{at}.namespaces[{index}]"), namespace, why)
        }));
    }
    causes
}

fn path_problem(path: &str) -> Option<&'static str> {
    let stars = path.matches('*').count();
    match path {
        "" => Some("must not be empty"),
        "/" => None,
        _ if !path.starts_with('/') => Some("must start with slash"),
        _ if path.contains(' ') => Some("must not contain white-space"),
        _ if path.contains("//") => Some("must not contain double slash"),
        _ if stars > 1 || stars == 1 && !path.ends_with("/*") => Some("wildcard can only do suffix matching"),
        _ => None,
    }
}

fn check_subject(subject: &Value, at: &str) -> Vec<Cause> {
    let kind = object::text(subject, "kind");
    let Some((_, own)) = SUBJECTS.iter().find(|(known, _)| *known == kind) else {
        return vec![Cause::unsupported(format!("{at}.kind"), kind, &SUBJECTS.map(|(kind, _)| kind))];
    };
    let mut causes = Vec::new();
    for (other, field) in
        SUBJECTS.iter().filter(|(other, field)| *other != kind && subject[*field].is_object())
    {
        let why = format!("{field} is forbidden when subject kind is not '{other}'");
        causes.push(Cause::forbidden(format!("{at}.{field}"), &why));
    }
    let at = format!("{at}.{own}");
    let who = &subject[*own];
    if !who.is_object() {
        causes.push(Cause::required(at, &format!("{own} is required when subject kind is '{kind}'")));
        return causes;
    }
    let (name, namespace) = (object::text(who, "name"), object::text(who, "namespace"));
    if name.is_empty() {
        causes.push(Cause::required(format!("{at}.name"), ""));
    }
    if kind != "ServiceAccount" {
        return causes;
    }
    if !matches!(name, "" | ANY)
        && let Some(problem) = Names::Subdomain.problem(name)
    {
        causes.push(Cause::invalid(format!("{at}.name"), &name.into(), problem));
    }
    let at = format!("{at}.namespace");
    match Names::Label.problem(namespace) {
        _ if namespace.is_empty() => {
            causes.push(Cause::required(at, "must specify namespace for service account"));
        }
        problem => causes.extend(problem.map(|problem| Cause::invalid(at, &namespace.into(), problem))),
    }
    causes
}

/// Validates a PriorityLevelConfiguration.
pub(super) fn level(level: &Value, _: Option<&Value>) -> Vec<Cause> {
    let (spec, name) = (&level["spec"], object::text(level, "metadata.name"));
    let kind = object::text(spec, "type");
    let mut causes = Vec::new();
    if (name == "exempt") != (kind == "Exempt") {
        let why = "must be 'Exempt' if and only if `name` is 'exempt'";
        causes.push(Cause::invalid("spec.type", &kind.into(), why));
    }
    match kind {
        "Exempt" => {
            if spec["limited"].is_object() {
                causes.push(Cause::forbidden("spec.limited", "must be nil if the type is not Limited"));
            }
            causes.extend(check_shares(&spec["exempt"], "spec.exempt"));
        }
        "Limited" => {
            if spec["exempt"].is_object() {
                causes.push(Cause::forbidden("spec.exempt", "must be nil if the type is Limited"));
            }
            match spec["limited"].is_object() {
                true => causes.extend(check_limited(&spec["limited"])),
                false => {
                    causes.push(Cause::required("spec.limited", "must not be empty when type is Limited"))
                }
            }
        }
        "" => causes.push(Cause::required("spec.type", "")),
        _ => causes.push(Cause::unsupported("spec.type", kind, &["Exempt", "Limited"])),
    }
    causes.extend(check_fixed(level, flows::levels()));
    causes
}

/// Validates that a number is within bounds.
fn check_number(value: &Value, at: &str, bounds: std::ops::RangeInclusive<i64>, why: &str) -> Option<Cause> {
    let (_, field) = at.rsplit_once('.')?;
    let number = value.get(field)?.as_i64()?;
    (!bounds.contains(&number)).then(|| Cause::invalid(at, &number.into(), why))
}

fn check_shares(own: &Value, at: &str) -> Vec<Cause> {
    let (shares, lent) = (format!("{at}.nominalConcurrencyShares"), format!("{at}.lendablePercent"));
    let shares = check_number(own, &shares, 0..=i64::MAX, "must be a non-negative integer");
    shares
        .into_iter()
        .chain(check_number(own, &lent, 0..=100, "must be between 0 and 100, inclusive"))
        .collect()
}

fn check_limited(limited: &Value) -> Vec<Cause> {
    let mut causes = check_shares(limited, "spec.limited");
    let (at, why) = ("spec.limited.borrowingLimitPercent", "if specified, must be a non-negative integer");
    causes.extend(check_number(limited, at, 0..=i64::MAX, why));
    let response = &limited["limitResponse"];
    let (at, queuing) = ("spec.limited.limitResponse.queuing", &response["queuing"]);
    match object::text(response, "type") {
        "Reject" if queuing.is_object() => {
            causes.push(Cause::forbidden(at, "must be nil if limited.limitResponse.type is not Limited"));
        }
        "Reject" => {}
        "Queue" if queuing.is_object() => causes.extend(check_queuing(queuing, at)),
        "Queue" => {
            causes.push(Cause::required(at, "must not be empty if limited.limitResponse.type is Limited"));
        }
        "" => causes.push(Cause::required("spec.limited.limitResponse.type", "")),
        other => {
            let at = "spec.limited.limitResponse.type";
            causes.push(Cause::unsupported(at, other, &["Queue", "Reject"]));
        }
    }
    causes
}

fn check_queuing(queuing: &Value, at: &str) -> Vec<Cause> {
    let positive =
        |field: &str| check_number(queuing, &format!("{at}.{field}"), 1..=i64::MAX, "must be positive");
    let mut causes: Vec<Cause> = positive("queueLengthLimit").into_iter().collect();
    let why = format!("must not be greater than {MAX_QUEUES}");
    let too_many = check_number(queuing, &format!("{at}.queues"), i64::MIN..=MAX_QUEUES, &why);
    causes.extend(positive("queues").or(too_many));
    let (queues, hand) = (queuing["queues"].as_i64().unwrap_or(0), queuing["handSize"].as_i64().unwrap_or(0));
    let problem = if hand > queues {
        Some(format!("should not be greater than queues ({queues})"))
    } else {
        let bits = ((queues as f64).log2() * hand as f64).ceil();
        (bits > MAX_BITS).then(|| {
            let needs = format!("required entropy bits of deckSize {queues} and handSize {hand}");
            format!("{needs} should not be greater than {MAX_BITS}")
        })
    };
    let problem = problem.map(|why| Cause::invalid(format!("{at}.handSize"), &hand.into(), why));
    causes.extend(positive("handSize").or(problem));
    causes
}
