//! Writes that follow from a request that was admitted, and do not pass admission themselves.
//!
//! Upstream: calls of a resource's storage with `rest.ValidateAllObjectFunc`.

tokio::task_local! {
    static EXEMPT: ();
}

/// Runs the engine's writes without admission.
pub(crate) fn without_admission<F: Future>(writes: F) -> impl Future<Output = F::Output> {
    EXEMPT.scope((), writes)
}

pub(crate) fn is_exempt() -> bool {
    EXEMPT.try_with(|()| ()).is_ok()
}
