use crate::testing::{assert_errors, create, update};

const RULE: &str = "{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}";

fn object(kind: &str, fields: &str) -> String {
    format!("{{apiVersion: admissionregistration.k8s.io/v1, kind: {kind}, metadata: {{name: a}}, {fields}}}")
}

fn policy(kind: &str, spec: &str) -> String {
    object(kind, &format!("spec: {{matchConstraints: {{resourceRules: [{RULE}]}}, {spec}}}"))
}

#[test]
fn webhooks() {
    let fields =
        "name: a.b.c, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'https://h/p'}";
    let valid = object("MutatingWebhookConfiguration", &format!("webhooks: [{{{fields}, rules: [{RULE}]}}]"));
    let webhook = &create(&valid).object["webhooks"][0];
    assert_eq!(webhook["timeoutSeconds"], 10);
    assert_eq!(webhook["reinvocationPolicy"], "Never");
    assert_eq!(webhook["rules"][0]["scope"], "*");
    for (change, field, reason) in [
        ("timeoutSeconds: 31", "timeoutSeconds", "Invalid"),
        ("sideEffects: Some", "sideEffects", "NotSupported"),
        ("reinvocationPolicy: Always", "reinvocationPolicy", "NotSupported"),
        ("admissionReviewVersions: [v2]", "admissionReviewVersions", "Invalid"),
        ("clientConfig: {url: 'http://h'}", "clientConfig.url", "Invalid"),
        ("clientConfig: {url: 'https://u:p@h'}", "clientConfig.url", "Invalid"),
        ("clientConfig: {url: 'https://h:x'}", "clientConfig.url", "Required"),
        ("clientConfig: {service: {name: a, namespace: b}}", "clientConfig", "Required"),
        ("clientConfig: {url: null, service: {namespace: b}}", "clientConfig.service.namespace", "Required"),
        (
            "clientConfig: {url: null, service: {name: a, namespace: b, path: /a//b}}",
            "clientConfig.service.path",
            "Invalid",
        ),
        (
            "rules: [{operations: ['*'], apiGroups: [a], apiVersions: [v1], resources: ['a/*', a/b]}]",
            "rules[0].resources[1]",
            "Invalid",
        ),
        (
            "matchConditions: [{name: a, expression: 'params.a == 1'}]",
            "matchConditions[0].expression",
            "Invalid",
        ),
    ] {
        let change = format!("{{webhooks: [{{name: a.b.c, {change}}}]}}");
        assert_errors(&valid, &[(&change, &format!("webhooks[0].{field}: FieldValue{reason}"))]);
    }
}

#[test]
fn validating_policies() {
    assert_errors(
        &policy("ValidatingAdmissionPolicy", "validations: [{expression: 'object.spec.replicas < 3'}]"),
        &[
            (
                "{spec: {validations: [{expression: object.spec.paused}]}}",
                "spec.validations[0].expression: FieldValueInvalid",
            ),
            (
                "{spec: {validations: [{expression: 'true', reason: Unauthorized}]}}",
                "spec.validations[0].reason: FieldValueNotSupported",
            ),
            (
                "{spec: {variables: [{name: v, expression: '1'}], validations: [{expression: 'variables.v > 0'}]}}",
                "",
            ),
            (
                "{spec: {variables: [{name: in, expression: '1'}]}}",
                "spec.variables[0].name: FieldValueInvalid",
            ),
            (
                "{spec: {variables: [{name: v, expression: variables.v}]}}",
                "spec.variables[0].expression: FieldValueInvalid",
            ),
            (
                "{spec: {auditAnnotations: [{key: k, valueExpression: '1'}]}}",
                "spec.auditAnnotations[0].valueExpression: FieldValueInvalid",
            ),
            (
                "{spec: {paramKind: {apiVersion: a/, kind: K}}}",
                "spec.paramKind.apiVersion: FieldValueInvalid",
            ),
            ("{spec: {matchConstraints: null}}", "spec.matchConstraints: FieldValueRequired"),
        ],
    );
}

#[test]
fn a_stored_expression_that_does_not_compile_may_move() {
    let stored = policy("ValidatingAdmissionPolicy", "validations: [{expression: object.a}]");
    let change = |second: &str| {
        format!("{{spec: {{validations: [{{expression: 'true'}}, {{expression: {second}}}]}}}}")
    };
    assert_eq!(update(&stored, &change("object.a")).errors, [""; 0]);
    assert_eq!(
        update(&stored, &change("object.b")).errors,
        ["spec.validations[1].expression: FieldValueInvalid"]
    );
}

#[test]
fn mutating_policies() {
    let apply = "{patchType: ApplyConfiguration, applyConfiguration: {expression: 'Object{spec: Object.spec{a: 1}}'}}";
    let patch = |expression: &str| {
        format!(
            "{{spec: {{mutations: [{{patchType: JSONPatch, jsonPatch: {{expression: '{expression}'}}}}]}}}}"
        )
    };
    let invalid = "spec.mutations[0].jsonPatch.expression: FieldValueInvalid";
    assert_errors(
        &policy("MutatingAdmissionPolicy", &format!("reinvocationPolicy: Never, mutations: [{apply}]")),
        &[
            (&patch(r#"[JSONPatch{op: "add", path: "/" + jsonpatch.escapeKey("a"), value: 1}]"#), ""),
            (&patch("[JSONPatch{op: 1}]"), invalid),
            (&patch("Object{}"), invalid),
            (
                "{spec: {mutations: [{patchType: JSONPatch}]}}",
                "spec.mutations[0].jsonPatch: FieldValueRequired",
            ),
            ("{spec: {reinvocationPolicy: null}}", "spec.reinvocationPolicy: FieldValueRequired"),
        ],
    );
}

#[test]
fn bindings() {
    assert_errors(
        &object("ValidatingAdmissionPolicyBinding", "spec: {policyName: p, validationActions: [Deny]}"),
        &[
            ("{spec: {validationActions: [Deny, Warn]}}", "spec.validationActions: FieldValueInvalid"),
            ("{spec: {paramRef: {name: a}}}", "spec.paramRef.parameterNotFoundAction: FieldValueRequired"),
            ("{spec: {paramRef: {parameterNotFoundAction: Deny}}}", "spec.paramRef: FieldValueRequired"),
        ],
    );
    let deletes =
        format!("{{spec: {{matchResources: {{resourceRules: [{}]}}}}}}", RULE.replace("CREATE", "DELETE"));
    assert_errors(
        &object("MutatingAdmissionPolicyBinding", "spec: {policyName: p}"),
        &[(&deletes, "spec.matchResources.resourceRules.operations: FieldValueNotSupported")],
    );
}
