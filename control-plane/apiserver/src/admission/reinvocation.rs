//! `reinvocationPolicy: IfNeeded`: a mutation is run a second time if the object changed after it.
//!
//! Upstream: `ReinvocationContext` in `k8s.io/apiserver/pkg/admission`.

use std::cell::RefCell;
use std::collections::HashSet;

tokio::task_local! {
    static STATE: RefCell<State>;
}

#[derive(Default)]
struct State {
    is_second_round: bool,
    has_changed: bool,
    /// The reinvocable mutations that have run since the last change.
    current: Vec<String>,
    /// Those that ran before it.
    outdated: HashSet<String>,
}

/// Outside the mutating phase of a write, nothing is recorded.
fn with<T: Default>(access: impl FnOnce(&mut State) -> T) -> T {
    STATE.try_with(|state| access(&mut state.borrow_mut())).unwrap_or_default()
}

/// Runs the mutating phase of one write.
pub(super) async fn scope<T>(phase: impl Future<Output = T>) -> T {
    STATE.scope(RefCell::default(), phase).await
}

/// Begins the second round; returns whether a mutation changed the object in the first.
pub(super) fn begin_second_round() -> bool {
    with(|state| {
        state.is_second_round = true;
        state.has_changed
    })
}

pub(super) fn is_second_round() -> bool {
    with(|state| state.is_second_round)
}

/// Whether a mutation runs in this round.
pub(super) fn should_call(id: &str) -> bool {
    !with(|state| state.is_second_round && !state.outdated.contains(id))
}

/// Records that a mutation has run.
pub(super) fn called(id: String, is_reinvocable: bool, has_changed: bool) {
    if has_changed {
        changed();
    }
    if is_reinvocable {
        with(|state| state.current.push(id));
    }
}

/// Records that the object has changed.
pub(super) fn changed() {
    with(|state| {
        state.has_changed = true;
        state.outdated.extend(state.current.drain(..));
    });
}
