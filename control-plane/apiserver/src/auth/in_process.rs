//! Marks the requests of this process's own components. What RBAC grants them is allowed whatever the authorizer chain
//! is, so that they depend neither on `authorization-mode` nor on a webhook whose pods they must start first.
//!
//! Upstream has no counterpart: its components pass the chain like any client.

use super::User;

tokio::task_local! {
    static COMPONENT: String;
}

/// Runs a request of a component, with the checks that admission makes for it.
pub(crate) fn scope<F: Future>(user: &User, request: F) -> impl Future<Output = F::Output> {
    COMPONENT.scope(user.name.clone(), request)
}

/// False for the subject of an access review that a component asks for.
pub(super) fn is_requester(user: &User) -> bool {
    COMPONENT.try_with(|name| *name == user.name).unwrap_or(false)
}
