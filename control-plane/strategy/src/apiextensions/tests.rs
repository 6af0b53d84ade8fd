use serde_json::{Value, json};

use super::CustomResourceValidator;
use super::v1::CustomResourceSubresourceScale;
use crate::testing::{assert_errors, create, create_with, update, yaml};

const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: things, kind: Thing}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
status: {conditions: [{type: Established, status: 'True'}]}
";

fn version(name: &str, storage: bool, field: Value) -> Value {
    let schema = json!({"type": "object", "properties": {"a": field}});
    json!({"name": name, "served": true, "storage": storage, "schema": {"openAPIV3Schema": schema}})
}

/// A patch after which the only field has this schema.
fn with_field(field: &str) -> String {
    json!({"spec": {"versions": [version("v1", true, yaml(field))]}}).to_string()
}

fn with_version(fields: &str) -> String {
    let mut version = version("v1", true, json!({"type": "string"}));
    version.as_object_mut().unwrap().append(yaml(fields).as_object_mut().unwrap());
    json!({"spec": {"versions": [version]}}).to_string()
}

#[test]
fn a_new_crd_gets_defaults_and_no_finalizer() {
    let crd = create(CRD).object;
    assert_eq!(
        crd["spec"]["names"],
        yaml("{plural: things, singular: thing, kind: Thing, listKind: ThingList}")
    );
    assert_eq!(crd["spec"]["conversion"], json!({"strategy": "None"}));
    assert_eq!(crd["status"]["storedVersions"], json!(["v1"]));
    assert_eq!(crd["metadata"].get("finalizers"), None);
}

#[test]
fn the_spec_is_validated() {
    assert_errors(
        CRD,
        &[
            ("{metadata: {name: other.example.com}}", "metadata.name: FieldValueInvalid"),
            ("{metadata: {name: things.secrets}, spec: {group: secrets}}", "spec.group: FieldValueInvalid"),
            (
                "{metadata: {name: things.x.k8s.io}, spec: {group: x.k8s.io}}",
                "metadata.annotations[api-approved.kubernetes.io]: FieldValueRequired",
            ),
            ("{spec: {names: {listKind: Thing}}}", "spec.names.listKind: FieldValueInvalid"),
            ("{spec: {preserveUnknownFields: true}}", "spec.preserveUnknownFields: FieldValueInvalid"),
            (
                "{spec: {conversion: {strategy: Webhook}}}",
                "spec.conversion.webhookClientConfig: FieldValueRequired; \
                 spec.conversion.conversionReviewVersions: FieldValueRequired",
            ),
            (&with_version("{schema: null}"), "spec.versions[0].schema.openAPIV3Schema: FieldValueRequired"),
            (
                &with_version("{storage: false}"),
                "spec.versions: FieldValueInvalid; status.storedVersions: FieldValueInvalid",
            ),
            (
                &with_version("{deprecationWarning: old}"),
                "spec.versions[0].deprecationWarning: FieldValueInvalid",
            ),
            (
                &with_version("{additionalPrinterColumns: [{name: A, type: string, jsonPath: a}]}"),
                "spec.additionalPrinterColumns[0].JSONPath: FieldValueInvalid",
            ),
            (
                &with_version("{selectableFields: [{jsonPath: .a}, {jsonPath: .b}, {jsonPath: .a}]}"),
                "spec.selectableFields[1].jsonPath: FieldValueInvalid; spec.selectableFields[2].jsonPath: FieldValueDuplicate",
            ),
            (
                &with_version(
                    "{subresources: {scale: {specReplicasPath: .a, statusReplicasPath: .status.a}}}",
                ),
                "spec.subresources.scale.specReplicasPath: FieldValueInvalid",
            ),
        ],
    );
}

#[test]
fn schemas_are_validated() {
    let rule = |rule: &str| format!("x-kubernetes-validations: [{{rule: '{rule}'}}]");
    for (field, expected) in [
        ("{}", "type: Required"),
        ("{type: array}", "items: Required"),
        ("{type: string, pattern: '(?!a)'}", "pattern: Invalid"),
        ("{type: string, anyOf: [{type: string}]}", "anyOf[0].type: Forbidden"),
        ("{x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}", ""),
        ("{type: string, $ref: x}", "$ref: Forbidden"),
        ("{type: string, default: 1}", "default: TypeInvalid"),
        ("{type: object, default: {b: 1}}", "default: Invalid"),
        ("{type: object, x-kubernetes-embedded-resource: true}", "properties: Required"),
        (
            "{type: array, items: {type: object}, x-kubernetes-list-type: set}",
            "items.x-kubernetes-map-type: Invalid",
        ),
        (
            "{type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k],
              items: {type: object, properties: {k: {type: string}}}}",
            "items.properties[k].default: Required",
        ),
        (&format!("{{type: integer, default: 0, {}}}", rule("self > 0")), "default: Invalid"),
        (&format!("{{type: integer, default: 0, {}}}", rule("self >")), "default: Invalid"),
        (&format!("{{type: integer, {}}}", rule("self.b")), "x-kubernetes-validations[0].rule: Invalid"),
        (
            &format!("{{type: array, maxItems: 1, items: {{type: integer, {}}}}}", rule("self == oldSelf")),
            "items.x-kubernetes-validations[0].rule: Invalid",
        ),
        (
            &format!(
                "{{type: array, maxItems: 2000, items: {{type: integer}}, {}}}",
                rule("self.all(x, self.all(y, x <= y))")
            ),
            "x-kubernetes-validations[0].rule: Forbidden",
        ),
        (
            "{type: object, x-kubernetes-validations: [{rule: 'true', fieldPath: .b}]}",
            "x-kubernetes-validations[0].fieldPath: Invalid",
        ),
    ] {
        let errors = create_with(CRD, &with_field(field)).errors.join("; ");
        let errors =
            errors.replace("spec.validation.openAPIV3Schema.properties[a].", "").replace("FieldValue", "");
        assert_eq!(errors, expected, "{field}");
    }
    let warnings = create_with(CRD, &with_field("{type: string, format: int32}")).warnings;
    assert_eq!(warnings, [r#"unrecognized format "int32""#]);
}

#[test]
fn an_update_keeps_the_scope_and_the_stored_versions() {
    assert_eq!(update(CRD, "{spec: {scope: Cluster}}").errors, ["spec.scope: FieldValueInvalid"]);
    let v2 = json!({"spec": {"versions": [version("v2", true, json!({"type": "string"}))]}});
    let updated = update(CRD, &v2.to_string());
    assert_eq!(updated.object["status"]["storedVersions"], json!(["v1", "v2"]));
    assert_eq!(updated.errors, ["status.storedVersions[0]: FieldValueInvalid"]);
}

#[test]
fn a_stored_invalid_schema_can_change_in_other_fields() {
    let invalid = json!({"type": "string", "default": 1, "description": "changed"});
    let stored = create_with(CRD, &with_field("{type: string, default: 1}")).object.to_string();
    let versions = json!({"spec": {"versions": [version("v1", true, invalid), version("v2", false, json!({"type": "string"}))]}});
    assert_eq!(update(&stored, &versions.to_string()).errors, [""; 0]);
    assert_eq!(update(&stored, &with_field("{type: string, default: 1, uniqueItems: true}")).errors.len(), 1);
}

#[test]
fn the_deepest_schema_fits_a_small_stack() {
    let validate = || {
        let nested = (0..110).fold(
            json!({"type": "string"}),
            |items, _| json!({"type": "array", "items": items, "default": []}),
        );
        let mut crd = yaml(CRD);
        crd["spec"]["versions"][0] = version("v1", true, nested);
        let kind = crate::lookup("apiextensions.k8s.io", "v1", "CustomResourceDefinition").unwrap();
        assert!(kind.set_defaults(&mut crd));
        kind.validate(&crd).errors.len()
    };
    assert_eq!(std::thread::Builder::new().stack_size(2 << 20).spawn(validate).unwrap().join().unwrap(), 0);
}

#[test]
fn custom_resources_are_validated() {
    let schema = yaml(
        "{type: object, x-kubernetes-validations: [{rule: 'self.spec.size != 7'}], properties: {
          status: {type: object, properties: {size: {type: integer, maximum: 5}}},
          spec: {type: object, properties: {
            size: {type: integer},
            tags: {type: array, items: {type: string}, x-kubernetes-list-type: set},
            pod: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}}}}}",
    );
    let scale = CustomResourceSubresourceScale {
        spec_replicas_path: ".spec.size".into(),
        status_replicas_path: ".status.size".into(),
        label_selector_path: None,
    };
    let validator = CustomResourceValidator::new(&schema, Some(&scale)).unwrap();
    let object = |spec: &str| json!({"metadata": {"name": "a", "finalizers": ["mine"]}, "spec": yaml(spec)});
    for (spec, expected) in [
        ("{size: -1}", ".spec.size"),
        ("{size: 7}", "<nil>"),
        ("{size: 1, tags: [a, a]}", "spec.tags[1]"),
        (
            "{size: 1, pod: {kind: Pod, metadata: {labels: {a: '-'}}}}",
            "spec.pod.apiVersion spec.pod.metadata.labels <nil>",
        ),
    ] {
        let validated = validator.validate(&object(spec), None);
        assert_eq!(
            validated.errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>().join(" "),
            expected
        );
        let is_ratcheted =
            |object: &serde_json::Value| validator.validate(object, Some(object)).errors.is_empty();
        let mut object = object(spec);
        assert_eq!(is_ratcheted(&object), !spec.contains("pod"), "{spec}");
        object["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        assert!(is_ratcheted(&object), "{spec}");
    }
    let (old, mut new) = (object("{size: 1}"), object("{size: 1}"));
    assert!(validator.validate(&new, None).warnings[0].contains("prefer a domain-qualified finalizer name"));
    new["status"] = json!({"size": 6});
    assert_eq!(
        validator.validate_status(&new, &old).errors[0].to_string(),
        "status.size: Invalid value: 6: size in body should be less than or equal to 5"
    );
}
