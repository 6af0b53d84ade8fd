use serde_json::json;

use super::*;

fn messages(rules: &Rules, object: &Json, old: Option<&Json>) -> Vec<(String, String)> {
    rules.check(object, old).into_iter().map(|found| (found.field, found.message)).collect()
}

fn schema() -> Json {
    json!({
        "type": "object",
        "properties": {
            "spec": {
                "type": "object",
                "x-kubernetes-validations": [
                    { "rule": "self.replicas <= self.maxReplicas", "message": "too many", "fieldPath": ".replicas" },
                    { "rule": "!has(self.name) || self.name == oldSelf.name", "messageExpression": "'was ' + oldSelf.name" },
                ],
                "properties": {
                    "name": { "type": "string" },
                    "replicas": { "type": "integer" },
                    "maxReplicas": { "type": "integer" },
                    "ports": {
                        "type": "array",
                        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                        "items": {
                            "type": "object",
                            "x-kubernetes-validations": [{ "rule": "self.port >= oldSelf.port", "reason": "FieldValueForbidden" }],
                            "properties": { "name": { "type": "string" }, "port": { "type": "integer" } },
                        },
                    },
                },
            },
        },
    })
}

#[test]
fn each_rule_is_asked_of_its_place() {
    let rules = Rules::read(&schema()).unwrap().unwrap();
    let object = json!({ "spec": { "replicas": 3, "maxReplicas": 2, "name": "a" } });
    assert_eq!(messages(&rules, &object, None), [("spec.replicas".into(), "too many".into())]);
    let renamed = json!({ "spec": { "replicas": 1, "maxReplicas": 2, "name": "b" } });
    assert_eq!(messages(&rules, &renamed, Some(&object)), [("spec".into(), "was a".into())]);
}

#[test]
fn elements_are_compared_with_those_of_the_same_keys() {
    let rules = Rules::read(&schema()).unwrap().unwrap();
    let ports = |ports: Json| json!({ "spec": { "replicas": 1, "maxReplicas": 2, "ports": ports } });
    let old = ports(json!([{ "name": "a", "port": 5 }, { "name": "b", "port": 1 }]));
    let turned = ports(json!([{ "name": "b", "port": 2 }, { "name": "a", "port": 5 }]));
    assert_eq!(messages(&rules, &turned, Some(&old)), []);
    let lower = ports(json!([{ "name": "new", "port": 0 }, { "name": "a", "port": 4 }]));
    let found = rules.check(&lower, Some(&old));
    assert_eq!((found.len(), found[0].field.as_str()), (1, "spec.ports[1]"));
    assert_eq!(found[0].reason, "FieldValueForbidden");
}

#[test]
fn what_stays_wrong_is_not_held_against_other_changes() {
    let rules = Rules::read(&schema()).unwrap().unwrap();
    let wrong = json!({ "metadata": {}, "spec": { "replicas": 3, "maxReplicas": 2 } });
    let labelled = json!({ "metadata": { "labels": {} }, "spec": { "replicas": 3, "maxReplicas": 2 } });
    assert_eq!(messages(&rules, &labelled, Some(&wrong)), []);
    assert_eq!(messages(&rules, &labelled, None).len(), 1);
}

#[test]
fn a_wrong_rule_is_named() {
    let mut schema = schema();
    schema["properties"]["spec"]["x-kubernetes-validations"][1]["rule"] = "self.name ==".into();
    let (place, why) = Rules::read(&schema).unwrap_err();
    assert_eq!(place, "properties[spec].x-kubernetes-validations[1].rule");
    assert!(why.contains("Syntax error"), "{why}");
    assert!(Rules::read(&json!({ "type": "object" })).unwrap().is_none());
}

/// Many elements, each compared with all others.
#[test]
fn a_rule_that_costs_too_much_fails() {
    let schema = json!({
        "type": "object", "properties": { "all": { "type": "array", "items": { "type": "integer" } } },
        "x-kubernetes-validations": [{ "rule": "self.all.all(a, self.all.all(b, self.all.all(c, a + b >= c || true)))" }],
    });
    let rules = Rules::read(&schema).unwrap().unwrap();
    let found = rules.check(&json!({ "all": vec![1; 5000] }), None);
    assert!(found[0].message.contains("cost limit exceeded"), "{found:?}");
}

/// The errors and warnings of one rule on the field `x`.
fn outcome(mut schema: Json, rule: Json, new: Json, old: Option<Json>) -> String {
    schema["x-kubernetes-validations"] = json!([rule]);
    let rules = Rules::read(&json!({ "type": "object", "properties": { "x": schema } })).unwrap().unwrap();
    let validated = rules.validate(&json!({ "x": new }), old.map(|old| json!({ "x": old })).as_ref());
    let warnings = validated.warnings.iter().map(|warning| format!("warning: {warning}"));
    validated.errors.iter().map(ToString::to_string).chain(warnings).collect::<Vec<_>>().join("; ")
}

#[test]
fn errors_are_worded_as_upstream_does() {
    let int = || json!({ "type": "integer" });
    for (rule, old, expected) in [
        (json!({ "rule": "self > 1" }), None, "x: Invalid value: 1: failed rule: self > 1"),
        (json!({ "rule": "self > 1", "message": "m" }), Some(1), "warning: x: Invalid value: 1: m"),
        (json!({ "rule": "self > oldSelf", "message": "m" }), Some(1), "x: Invalid value: 1: m"),
        (json!({ "rule": "self > oldSelf" }), None, ""),
        (
            json!({ "rule": "oldSelf.hasValue()", "optionalOldSelf": true, "message": "m" }),
            None,
            "x: Invalid value: 1: m",
        ),
        (json!({ "rule": "false", "reason": "FieldValueDuplicate" }), None, "x: Duplicate value: 1"),
        (
            json!({ "rule": "false", "reason": "FieldValueRequired", "messageExpression": "'a' + 'b'" }),
            None,
            "x: Required value: ab",
        ),
        (
            json!({ "rule": "false", "message": "m", "messageExpression": "' '" }),
            None,
            "x: Invalid value: 1: m",
        ),
        (
            json!({ "rule": "self / 0 > 1", "message": "m" }),
            None,
            "x: Invalid value: \"integer\": division by zero evaluating rule: m",
        ),
    ] {
        assert_eq!(outcome(int(), rule, json!(1), old.map(Json::from)), expected);
    }
    let object = json!({ "type": "object", "properties": { "a": { "type": "object", "additionalProperties": int() } } });
    let rule = json!({ "rule": "has(self.a)", "fieldPath": ".a['b.c']", "message": "m" });
    assert_eq!(outcome(object, rule, json!({ "a": null }), None), "x.a[b.c]: Invalid value: m");
}

#[test]
fn the_order_of_sets_and_map_lists_does_not_matter() {
    let set = json!({ "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "integer" } });
    let rule = json!({ "rule": "self == oldSelf && size(self + oldSelf) == size(self)", "message": "m" });
    let (up, down) = (Json::from_iter(0..20_000), Json::from_iter((0..20_000).rev()));
    assert_eq!(outcome(set, rule.clone(), up, Some(down)), "");
    let map =
        json!({ "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"] });
    let old = Some(json!([{ "k": 1, "v": 1 }, { "k": 2 }]));
    assert_eq!(outcome(map.clone(), rule.clone(), json!([{ "k": 2 }, { "k": 1, "v": 1 }]), old.clone()), "");
    assert_eq!(outcome(map, rule, json!([{ "k": 2 }, { "k": 1, "v": 2 }]), old), "x: Invalid value: m");
}

#[test]
fn cost_is_limited_for_each_call_and_for_the_object() {
    // `contains` costs the product of a tenth of each length.
    let rule = json!({ "rule": "self.contains(self)" });
    let string = json!({ "type": "string" });
    assert_eq!(outcome(string.clone(), rule.clone(), "a".repeat(9_990).into(), None), "");
    assert!(
        outcome(string, rule.clone(), "a".repeat(10_000).into(), None).contains("call cost exceeds limit")
    );
    let list = json!({ "type": "array", "items": { "type": "string", "x-kubernetes-validations": [rule] } });
    assert_eq!(
        outcome(list, json!({ "rule": "true" }), vec!["a".repeat(9_990); 12].into(), None),
        "x[10]: Invalid value: \"string\": validation failed due to running out of cost budget, no further \
         validation rules will be run"
    );
}

#[test]
fn rules_on_the_items_of_what_is_no_array_refuse_a_stored_list() {
    let items = json!({ "type": "integer", "x-kubernetes-validations": [{ "rule": "self > 0" }] });
    let schema = json!({ "type": "object", "properties": { "a": { "type": "object", "items": items } } });
    let (rules, stored) = (Rules::read(&schema).unwrap().unwrap(), json!({ "a": [1] }));
    assert!(rules.check(&stored, Some(&stored))[0].message.starts_with("rule compiler initialization error"));
    assert_eq!(rules.check(&json!({ "a": {} }), Some(&stored)), []);
}
