//! `fieldValidation`: unknown and duplicate fields, in upstream's order.

use serde_json::json;
use skiff_schema::decode::decode;
use skiff_schema::{FieldValidation, Gvk, Schema, Schemas};

use super::{MAPS, warnings};
use crate::client::Server;

#[tokio::test]
async fn the_problems_of_a_patch_come_before_those_of_its_result() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let merge = r#"{"z":1,"data":{"k":"1","k":"2"},"y":1}"#;
    let of_merge = r#"duplicate field "data.k", unknown field "y", unknown field "z""#;
    let operations = r#"[{"op":"add","odd":1,"path":"/y","path":"/z","value":1}]"#;
    let of_operations =
        r#"json patch unknown field "[0].odd", json patch duplicate field "[0].path", unknown field "z""#;
    for (kind, body, problems) in [
        ("merge-patch+json", merge, of_merge),
        ("strategic-merge-patch+json", merge, of_merge),
        ("json-patch+json", operations, of_operations),
    ] {
        let patch = async |mode| server.patch(&format!("{MAPS}/a?fieldValidation={mode}"), kind, body).await;
        let refused = patch("Strict").await;
        assert!(refused.bad().2.ends_with(problems), "{}", refused.body);
        let expected: Vec<_> = problems.split(", ").map(|problem| format!("299 - {problem:?}")).collect();
        assert_eq!(warnings(&patch("Warn").await), expected);
        assert!(warnings(&patch("Ignore").await).is_empty());
    }
}

#[test]
fn yaml_has_a_warning_for_each_duplicate_key() {
    let schema = Schemas::builtin().get("", "v1", "ConfigMap").unwrap();
    let (_, warnings) = decode(b"b: 1\nb: 2\na: 1\n", schema, FieldValidation::Warn).unwrap();
    assert_eq!(
        warnings,
        [r#"line 2: key "b" already set in map"#, r#"unknown field "a""#, r#"unknown field "b""#]
    );
}

#[test]
fn a_custom_resource_reports_duplicates_then_metadata_then_pruned_fields() {
    let embedded = json!({ "type": "object", "x-kubernetes-embedded-resource": true });
    let schema = json!({ "type": "object", "properties": { "a": embedded } });
    let schema = Schema::custom(Gvk::new("example.com", "v1", "Thing"), &schema).unwrap();
    let body = br#"{"a":{"metadata":{"x":1}},"b":1,"b":2,"metadata":{"x":1}}"#;
    assert_eq!(
        decode(body, &schema, FieldValidation::Warn).unwrap().1.join(", "),
        r#"duplicate field "b", unknown field "metadata.x", unknown field "b", unknown field "a.metadata.x""#
    );
}
