//! Inputs that the fuzzer and the property tests mutate.

use serde_json::{Value, json};
use skiff_apimachinery::yaml;
use skiff_schema::decode::Document;
use skiff_schema::{FieldValidation, Gvk, Schemas};

const DECODE: &str = include_str!("../../../control-plane/schema/tests/kinds/cases/decode.yaml");
const STRATEGIC: &str = include_str!("../../../control-plane/schema/tests/kinds/cases/strategic.yaml");
const APPLY: &str = include_str!("../../../control-plane/schema/tests/kinds/cases/apply.yaml");
const LANGUAGE: &str = include_str!("../../../control-plane/cel/tests/language.rs");

fn cases(file: &str) -> Vec<Value> {
    match yaml::parse(file).expect("the cases are YAML").0.into_value() {
        Value::Array(cases) => cases,
        other => panic!("the cases are no list: {other}"),
    }
}

/// An object of a case, with the case's kind.
fn of_kind(object: &Value, case: &Value) -> Value {
    let mut object = if object.is_object() { object.clone() } else { json!({}) };
    (object["apiVersion"], object["kind"]) = (case["apiVersion"].clone(), case["kind"].clone());
    object
}

fn steps(case: &Value) -> Vec<Value> {
    let steps = case["steps"].as_array().into_iter().flatten();
    steps.map(|step| of_kind(step.get("apply").unwrap_or(&step["merge"]), case)).collect()
}

fn objects() -> Vec<Value> {
    let mut objects: Vec<Value> = cases(APPLY).iter().flat_map(steps).collect();
    objects.extend(cases(STRATEGIC).iter().map(|case| of_kind(&case["object"], case)));
    objects.push(json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "widgets.example.com", "creationTimestamp": "2020-01-02T03:04:05Z" },
        "spec": { "versions": [{ "name": "v1", "schema": { "openAPIV3Schema": widget() } }] },
    }));
    objects
}

fn widget() -> Value {
    json!({ "type": "object", "properties": { "spec": { "type": "object", "required": ["size"], "properties": {
        "size": { "type": "integer", "default": 1, "maximum": 5.5, "anyOf": [{ "enum": [1, 2] }] },
        "free": { "type": "object", "x-kubernetes-preserve-unknown-fields": true },
        "tags": { "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "string", "pattern": "^a" } },
        "parts": {
            "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": { "type": "object", "additionalProperties": { "type": "string" } },
        },
    } } } })
}

fn texts(values: impl IntoIterator<Item = Value>) -> Vec<Vec<u8>> {
    values.into_iter().map(|value| value.to_string().into_bytes()).collect()
}

pub(crate) fn json() -> Vec<Vec<u8>> {
    let mut seeds = texts(objects());
    seeds.extend(cases(DECODE).iter().filter_map(|case| Some(case["text"].as_str()?.into())));
    seeds
}

pub(crate) fn yaml() -> Vec<Vec<u8>> {
    let aliases = "metadata: &m\n  labels: &l {a: 'b', ? c : \"d\\n\"}\n  annotations:\n    <<: [*l]\n    e: |+\n      f\n\
                   spec: {priority: 0x1_0, hostPID: on, nodeSelector: *l}\n---\n- !!str 1.5e3 # text\n- >-\n  g\n...\n";
    let mut seeds = json();
    seeds.push(aliases.into());
    seeds.extend(
        [STRATEGIC, APPLY].iter().flat_map(|file| file.split("\n- ")).map(|case| format!("- {case}").into()),
    );
    seeds
}

pub(crate) fn protobuf() -> Vec<Vec<u8>> {
    let schemas = Schemas::builtin();
    let empty = schemas.iter().map(|it| json!({ "apiVersion": it.gvk.api_version(), "kind": it.gvk.kind }));
    let encoded = objects().into_iter().chain(empty).filter_map(|object| {
        let gvk = Gvk::of(object["apiVersion"].as_str()?, object["kind"].as_str()?);
        let schema = schemas.get(&gvk.group, &gvk.version, &gvk.kind)?;
        let (object, _) = Document::of(object).decode(schema, FieldValidation::Ignore).ok()?;
        skiff_schema::protobuf::encode(&object, schema).ok()
    });
    encoded.collect()
}

pub(crate) fn patch() -> Vec<Vec<u8>> {
    let strategic = cases(STRATEGIC).into_iter();
    let strategic =
        strategic.map(|it| json!({ "object": of_kind(&it["object"], &it), "patches": [it["patch"]] }));
    let applied = cases(APPLY).into_iter().filter_map(|case| {
        let steps = steps(&case);
        let (object, patches) = steps.split_first()?;
        Some(json!({ "object": object, "patches": patches }))
    });
    let spec =
        json!({ "free": { "a": [1, {}] }, "tags": ["a"], "parts": [{ "name": "a" }, { "name": "b" }] });
    let custom = json!({ "schema": widget(), "object": { "spec": spec }, "patches": [
        [
            { "op": "copy", "from": "/spec/free", "path": "/spec/free/a/1/b" },
            { "op": "move", "from": "/spec/parts/0", "path": "/spec/free/a/-" },
            { "op": "add", "path": "/spec/tags/0", "value": "b" },
            { "op": "test", "path": "/spec/size", "value": 1 },
            { "op": "replace", "path": "/spec/size", "value": 9 },
            { "op": "remove", "path": "/metadata/managedFields/0" },
        ],
        { "spec": { "parts": [{ "name": "c" }, { "name": "b", "x": "y" }], "free": { "a": null } } },
        { "spec": { "tags": ["ab"] } },
    ] });
    texts(strategic.chain(applied).chain([custom]))
}

pub(crate) fn selector() -> Vec<Vec<u8>> {
    let labels = ["app=a, tier != b", "app in (b, a),!other", "x.io/tier notin (a,),n>4,n<-6,c", "a==b"];
    let fields = ["metadata.name=p,status.phase!=Failed", "spec.nodeName==node\\,1\\=\\\\"];
    labels.into_iter().chain(fields).map(Into::into).collect()
}

/// The left sides of the language test's tables.
pub(crate) fn cel() -> Vec<Vec<u8>> {
    let rows = LANGUAGE.lines().filter_map(|line| line.trim().strip_prefix("(\"")?.split_once("\", \""));
    rows.map(|(expression, _)| expression.replace("\\\"", "\"").replace("\\\\", "\\").into()).collect()
}
