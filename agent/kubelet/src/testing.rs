//! What the unit tests share.

use serde_json::{Value, json};
use skiff_kube::Object;
use skiff_kube::core::Pod;

pub(crate) fn object<K: Object>(value: Value) -> K {
    K::decode(value.to_string().as_bytes()).unwrap()
}

/// The pod `ns/p` with a spec.
pub(crate) fn pod(spec: Value) -> Pod {
    object(json!({"metadata": {"namespace": "ns", "name": "p", "uid": "u"}, "spec": spec}))
}
