//! Places where a debug build can be made to fail, or to stand still.
//!
//! What happens at them is said in `FAILPOINTS` in the environment, as `name=action;name=action`, with the
//! actions of the `fail` crate: `sleep(500)`, `pause`, `panic`, `print`, with `5%` or `3*` before them, and `->`
//! between one and the next. `return` ends the process on the spot, as SIGKILL would:
//!
//! ```text
//! FAILPOINTS='wal-synced=100*off->return' skiff etcd
//! ```
//!
//! At the name of a [`Bug`], `return` plants that bug. A release build has none of it.

mod bug;
mod point;

pub use bug::Bug;
pub use point::Point;

/// A place has been reached.
#[inline]
pub fn reach(point: Point) {
    #[cfg(debug_assertions)]
    fail::fail_point!(point.name(), |_| end_here(point));
    #[cfg(not(debug_assertions))]
    let _ = point;
}

/// Whether a bug is planted; never in a release build.
#[inline]
pub fn is_planted(bug: Bug) -> bool {
    cfg!(debug_assertions) && fail::eval(bug.name(), |_| ()).is_some()
}

/// Ends the process without a word to anybody else.
#[cfg(debug_assertions)]
fn end_here(point: Point) {
    tracing::warn!(failpoint = point.name(), "exiting at a failpoint set in FAILPOINTS");
    let own = rustix::process::getpid();
    if rustix::process::kill_process(own, rustix::process::Signal::KILL).is_err() {
        std::process::abort();
    }
    // The signal comes at once, but perhaps to another thread.
    loop {
        std::thread::park();
    }
}

/// Says what happens at the places, in the words of the environment.
///
/// # Errors
/// Says which part cannot be understood, and which places there are.
pub fn configure(text: &str) -> Result<(), String> {
    for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, actions) = part.split_once('=').unwrap_or((part, ""));
        let points = Point::ALL.iter().map(|point| point.name());
        let names: Vec<&str> = points.chain(Bug::ALL.iter().map(|bug| bug.name())).collect();
        if !names.contains(&name) {
            return Err(format!(
                "FAILPOINTS: unknown failpoint {name:?}; valid failpoints: {}",
                names.join(", ")
            ));
        }
        fail::cfg(name, actions).map_err(|error| format!("FAILPOINTS: {part:?}: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_understood_is_refused_by_name() {
        let unknown = configure("wal-synced=off; nowhere=return").expect_err("there is no such place");
        assert!(unknown.contains("\"nowhere\"") && unknown.contains("wal-synced"), "{unknown}");
        let action = configure("wal-synced=dance").expect_err("there is no such action");
        assert!(action.contains("wal-synced=dance"), "{action}");
        assert_eq!(configure(" wal-synced=off ;"), Ok(()));
    }
}
