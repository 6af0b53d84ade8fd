//! What goes into protobuf comes out again.

use crate::generated::{Choices, object};
use proptest::prelude::*;
use skiff_schema::{Schemas, protobuf};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_kind_survives_protobuf(seed: u64) {
        // An event of a watch says no kind of its own; it has a test below.
        for schema in Schemas::builtin().iter().filter(|schema| schema.gvk.kind != "WatchEvent") {
            let object = object(schema, &mut Choices::new(seed));
            let bytes = match protobuf::encode(&object, schema) {
                Err(protobuf::ProtobufError::Unsupported(gvk)) => {
                    prop_assert!(["Table", "ConversionReview"].contains(&gvk.kind.as_str()), "{gvk} has no binary form");
                    continue;
                }
                other => other.unwrap(),
            };
            prop_assert_eq!(protobuf::decode(&bytes, Schemas::builtin(), None).unwrap(), object);
        }
    }

    #[test]
    fn the_text_of_every_kind_is_encoded_as_its_tree_is(seed: u64) {
        for schema in Schemas::builtin().iter().filter(|schema| schema.gvk.kind != "WatchEvent") {
            let mut stored = serde_json::json!({ "kind": schema.gvk.kind, "apiVersion": schema.gvk.api_version() });
            let fields = object(schema, &mut Choices::new(seed));
            stored.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let json = stored.to_string();
            let text = protobuf::JsonText::new(json.as_bytes(), schema).unwrap();
            prop_assert_eq!(text.encode(), protobuf::encode(&stored, schema));
            prop_assert_eq!(text.list_item(), protobuf::list_item(&stored, schema));
            prop_assert_eq!(text.watch_frame("ADDED"), protobuf::watch_frame("ADDED", &stored, schema));
        }
    }

    /// Bodies come from anybody.
    #[test]
    fn damage_is_an_error_or_another_object(seed: u64, at: prop::sample::Index, byte: u8) {
        let pod = Schemas::builtin().get("", "v1", "Pod").unwrap();
        let mut bytes = protobuf::encode(&object(pod, &mut Choices::new(seed)), pod).unwrap();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = protobuf::decode(&bytes, Schemas::builtin(), None);
        let _ = protobuf::decode(&bytes[..at], Schemas::builtin(), None);
    }
}

#[test]
fn a_message_that_holds_itself_too_often_is_refused() {
    let schema = Schemas::builtin().get("apiextensions.k8s.io", "v1", "CustomResourceDefinition").unwrap();
    let mut deep = serde_json::json!({ "type": "string" });
    for _ in 0..150 {
        deep = serde_json::json!({ "not": deep });
    }
    let versions = serde_json::json!([{ "name": "v1", "schema": { "openAPIV3Schema": deep } }]);
    let object = serde_json::json!({ "spec": { "versions": versions } });
    let bytes = protobuf::encode(&object, schema).unwrap();
    let error = protobuf::decode(&bytes, Schemas::builtin(), None).unwrap_err();
    assert!(error.to_string().contains("nest"), "{error}");
}

#[test]
fn a_watch_frame_holds_the_event_and_an_enveloped_object() {
    let schema = Schemas::builtin().get("", "v1", "Namespace").unwrap();
    let object = serde_json::json!({ "metadata": { "name": "a" } });
    let frame = protobuf::watch_frame("ADDED", &object, schema).unwrap();
    assert_eq!(u32::from_be_bytes(frame[..4].try_into().unwrap()) as usize, frame.len() - 4);
    // As upstream sends it: field 1 is the event's type, field 2 a raw extension with the object.
    assert_eq!(&frame[4..11], b"\x0a\x05ADDED");
    let start = frame.windows(4).position(|window| window == b"k8s\0").unwrap();
    let read = protobuf::decode(&frame[start..], Schemas::builtin(), None).unwrap();
    assert_eq!(read["metadata"]["name"], "a");
}

#[test]
fn a_text_of_another_kind_is_refused_and_an_unfit_one_names_its_field() {
    let pod = Schemas::builtin().get("", "v1", "Pod").unwrap();
    assert!(protobuf::JsonText::new(br#"{"kind":"Pod","apiVersion":"v11"}"#, pod).is_none());
    let unfit = br#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":1}}"#;
    let error = protobuf::JsonText::new(unfit, pod).unwrap().encode().unwrap_err();
    assert_eq!(
        error,
        protobuf::ProtobufError::Unfit(pod.gvk.clone(), "metadata.name must be a string".into())
    );
}
