//! The verb of the request behind an `UPDATE` operation, for checks that authorize it again on a subresource.
//!
//! Upstream: `RequestInfo` in `k8s.io/apiserver/pkg/endpoints/request`, which is also in the request's context.

tokio::task_local! {
    static IS_PATCH: bool;
}

/// Runs a request.
pub(crate) fn scope<F: Future>(is_patch: bool, request: F) -> impl Future<Output = F::Output> {
    IS_PATCH.scope(is_patch, request)
}

/// `patch` or `update`. An in-process write is an update.
pub(super) fn of_update() -> &'static str {
    if IS_PATCH.try_with(|is_patch| *is_patch).unwrap_or(false) { "patch" } else { "update" }
}
