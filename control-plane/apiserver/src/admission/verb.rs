//! The verb and the options of the request behind an operation.
//!
//! Upstream: `RequestInfo` in `k8s.io/apiserver/pkg/endpoints/request`, which is also in the request's context, and
//! `GetOperationOptions` of `admission.Attributes`.

use std::cell::OnceCell;

use serde_json::{Map, Value, json};

use super::Operation;
use crate::request::RequestContext;
use crate::resource::Resource;

struct Request {
    is_patch: bool,
    /// The resource of a `deletecollection`.
    collection: OnceCell<String>,
    /// Its user's name, and the options that were sent.
    options: OnceCell<(String, Map<String, Value>)>,
}

tokio::task_local! {
    static REQUEST: Request;
}

/// The fields of CreateOptions and UpdateOptions, besides `dryRun`.
pub(crate) const WRITE_OPTIONS: [&str; 2] = ["fieldManager", "fieldValidation"];
/// Those of DeleteOptions.
const DELETE_OPTIONS: [&str; 4] =
    ["gracePeriodSeconds", "preconditions", "orphanDependents", "propagationPolicy"];

/// Runs a request.
pub(crate) fn scope<F: Future>(is_patch: bool, request: F) -> impl Future<Output = F::Output> {
    REQUEST.scope(Request { is_patch, collection: OnceCell::new(), options: OnceCell::new() }, request)
}

/// `patch` or `update`, for checks that authorize an update again on a subresource. An in-process write is an update.
pub(super) fn of_update() -> &'static str {
    if REQUEST.try_with(|request| request.is_patch).unwrap_or(false) { "patch" } else { "update" }
}

/// Records that the current request is a `deletecollection`.
pub(crate) fn set_collection(resource: &Resource) {
    let _ = REQUEST.try_with(|request| request.collection.set(resource.qualified()));
}

/// Whether it is one of this resource. Its AdmissionRequests have no name.
pub(super) fn deletes_collection(resource: &Resource) -> bool {
    REQUEST
        .try_with(|request| request.collection.get().is_some_and(|own| *own == resource.qualified()))
        .unwrap_or(false)
}

/// Records the options that the current request was sent with.
pub(crate) fn set_options(ctx: &RequestContext, options: Map<String, Value>) {
    if !options.is_empty() {
        let _ = REQUEST.try_with(|request| request.options.set((ctx.user.name.clone(), options)));
    }
}

/// The CreateOptions, UpdateOptions or DeleteOptions of an operation. A patch has those of what it does.
pub(super) fn options(ctx: &RequestContext, operation: Operation) -> Value {
    let (kind, fields) = match operation {
        Operation::Create => ("CreateOptions", &WRITE_OPTIONS[..]),
        Operation::Update => ("UpdateOptions", &WRITE_OPTIONS[..]),
        Operation::Delete => ("DeleteOptions", &DELETE_OPTIONS[..]),
    };
    let mut options = json!({ "kind": kind, "apiVersion": "meta.k8s.io/v1" });
    if ctx.dry_run {
        options["dryRun"] = json!(["All"]);
    }
    let _ = REQUEST.try_with(|request| {
        // The server's own writes during a request, such as quota usage, do not have its options.
        let Some((_, sent)) = request.options.get().filter(|(user, _)| *user == ctx.user.name) else {
            return;
        };
        for (field, value) in
            sent.iter().filter(|(field, value)| fields.contains(&field.as_str()) && !value.is_null())
        {
            options[field] = value.clone();
        }
    });
    options
}
