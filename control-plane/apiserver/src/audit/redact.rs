//! Keeps tokens and the values of Secrets out of audit events, whatever the policy's level. Upstream writes them.

use serde_json::Value;

const REDACTED: &str = "[redacted]";

/// Redacts a request's or a response's body, by the event's `objectRef`.
pub(super) fn body(object_ref: &Value, body: &mut Value) {
    let part = |name: &str| object_ref[name].as_str().unwrap_or_default();
    let pointer = match (part("apiGroup"), part("resource"), part("subresource")) {
        ("", "secrets", _) => return secret(body),
        ("", "serviceaccounts", "token") => "/status/token",
        ("authentication.k8s.io", "tokenreviews", _) => "/spec/token",
        _ => return,
    };
    body.pointer_mut(pointer).into_iter().for_each(leaves);
}

/// A Secret, a list or Table of them, a patch, DeleteOptions or a Status. Anything not known to be safe is
/// redacted: a misspelt `stringData` is as secret as the real one, and an error may quote the request.
fn secret(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(secret),
        Value::Object(fields) => {
            for (name, field) in fields {
                match name.as_str() {
                    "kind" | "apiVersion" | "type" | "immutable" | "op" | "path" | "from" | "status"
                    | "reason" | "code" | "columnDefinitions" | "cells" | "preconditions"
                    | "propagationPolicy" | "dryRun" | "gracePeriodSeconds" => {}
                    "items" | "rows" | "object" => secret(field),
                    "metadata" => annotations(field),
                    _ => leaves(field),
                }
            }
        }
        other => leaves(other),
    }
}

/// kubectl and others keep a copy of the whole object in an annotation.
fn annotations(metadata: &mut Value) {
    let annotations = metadata.get_mut("annotations").and_then(Value::as_object_mut).into_iter().flatten();
    let foreign = annotations.filter(|(key, _)| !key.starts_with("kubernetes.io/service-account."));
    foreign.for_each(|(_, value)| leaves(value));
}

/// Keeps keys, and null, which means deletion in a patch.
fn leaves(value: &mut Value) {
    match value {
        Value::Null => {}
        Value::Array(items) => items.iter_mut().for_each(leaves),
        Value::Object(fields) => fields.values_mut().for_each(leaves),
        other => *other = REDACTED.into(),
    }
}
