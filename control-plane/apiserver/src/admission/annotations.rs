//! Audit annotations that admission plugins add to a request's event.
//!
//! Upstream: `k8s.io/apiserver/pkg/audit/context.go`, which also keeps them in the request's context.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The most annotations of one request; later ones are dropped.
const MAX_ANNOTATIONS: usize = 256;
/// The prefix of the annotations with a webhook's patch, which only the audit level `Request` and above may show.
pub(crate) const PATCH_ANNOTATION: &str = "patch.webhook.admission.k8s.io/";

tokio::task_local! {
    static ANNOTATIONS: RefCell<BTreeMap<String, String>>;
}

/// Runs a request, and returns the audit annotations that it produced.
pub(crate) async fn annotated<T>(request: impl Future<Output = T>) -> (T, BTreeMap<String, String>) {
    ANNOTATIONS.scope(RefCell::default(), async { (request.await, ANNOTATIONS.with(RefCell::take)) }).await
}

/// Annotates the current request. A key keeps its first value.
pub(super) fn annotate(key: impl Into<String>, value: impl Into<String>) {
    // In-process controller writes are not requests, and have no audit event.
    let _ = ANNOTATIONS.try_with(|annotations| {
        let mut annotations = annotations.borrow_mut();
        if annotations.len() < MAX_ANNOTATIONS {
            annotations.entry(key.into()).or_insert_with(|| value.into());
        }
    });
}
