//! Type checking and cost estimation. `rules.txt` has rules for `schema.json`, each followed by the estimated cost
//! or the errors that kube-apiserver reports for it.

use serde_json::{Value as Json, json};
use skiff_cel::{AdmissionCompiler, CompiledRule, ResultType, compile_device_selector, compile_rules};

fn compile(rule: Json) -> CompiledRule {
    let mut schema: Json = serde_json::from_str(include_str!("schema.json")).unwrap();
    schema["x-kubernetes-validations"] = json!([rule]);
    compile_rules(&schema, false).unwrap().rules.remove(0)
}

/// The errors without their source lines.
fn headings(error: &str) -> String {
    let lines = error.lines().filter(|line| !line.starts_with(" | "));
    lines.filter_map(|line| line.rsplit("<input>:").next()).collect::<Vec<_>>().join("; ")
}

#[test]
fn rules_have_upstreams_costs_and_errors() {
    let lines: Vec<&str> = include_str!("rules.txt").lines().map(str::trim).collect();
    let wrong: Vec<String> = lines
        .chunks(2)
        .filter_map(|case| {
            let compiled = compile(json!({ "rule": case[0] }));
            let found = compiled.error.map_or(compiled.cost.to_string(), |error| headings(&error));
            (found != case[1]).then(|| format!("{}\n  expected {}\n  found    {found}", case[0], case[1]))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_error_points_into_its_source_line() {
    let compiled = compile(json!({ "rule": "true", "messageExpression": "'a' +\n  self.x" }));
    assert_eq!(
        compiled.message_expression_error.unwrap(),
        "messageExpression compilation failed: ERROR: <input>:2:7: undefined field 'x'\n |   self.x\n | ......^"
    );
}

#[test]
fn old_self_may_be_optional() {
    let rule = "!oldSelf.hasValue() || oldSelf.value().i <= self.i";
    let compiled = compile(json!({ "rule": rule, "optionalOldSelf": true }));
    assert_eq!((compiled.error, compiled.uses_old_self), (None, true));
    assert!(compile(json!({ "rule": rule })).error.is_some());
}

#[test]
fn types_that_double_at_every_level_are_checked_in_bounded_time() {
    let rule = format!("[1]{}.size() > 0", ".map(a, {a: a})".repeat(90));
    assert_eq!(compile(json!({ "rule": rule })).error, None);
}

#[test]
fn admission_expressions_have_their_own_variables() {
    let compiler = AdmissionCompiler::new(false);
    let error =
        |text, result| compiler.check(text, result).map_err(|error| headings(&error.to_string())).err();
    let allowed = "authorizer.requestResource.check('get').allowed()";
    assert_eq!(error(allowed, ResultType::Condition), None);
    assert_eq!(error("object.a", ResultType::Condition).unwrap(), "must evaluate to bool but got dyn");
    assert_eq!(error("request.uid == ''", ResultType::Condition).unwrap(), "1:8: undefined field 'uid'");
    assert_eq!(
        error("1", ResultType::AuditAnnotation).unwrap(),
        "must evaluate to one of [string null_type] but got int"
    );
    assert!(error("authorizer.path('/').check('get').reason()", ResultType::Message).is_some());
}

#[test]
fn device_selectors_are_bools_or_attributes() {
    assert!(compile_device_selector("device.attributes['a.b'].healthy").is_ok());
    assert!(compile_device_selector("cel.bind(a, device.attributes['a.b'], a.x == 1)").is_ok());
    assert_eq!(compile_device_selector("device.driver == 'a'"), Ok(3));
    assert_eq!(
        compile_device_selector("device.driver").unwrap_err(),
        "must evaluate to bool or the unknown type, not string"
    );
}
