//! Two things at the same time.

use std::thread::Builder;

use crate::error::{Error, Result};

/// Does `aside` on a thread of its own while `here` runs on this one; answers what came of both.
///
/// # Errors
/// [`Error::Other`] where the system has no thread to give, and neither was done; or where `aside` panicked.
pub fn aside<A: Send, B>(
    name: &str,
    aside: impl FnOnce() -> A + Send,
    here: impl FnOnce() -> B,
) -> Result<(A, B)> {
    std::thread::scope(|scope| {
        let thread = Builder::new().name(name.to_owned()).spawn_scoped(scope, aside);
        let thread = thread.map_err(|error| Error::Other(format!("cannot start thread {name}: {error}")))?;
        let here = here();
        let aside = thread.join().map_err(|_| Error::Other(format!("thread {name} has given up")))?;
        Ok((aside, here))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_are_done_and_a_panic_is_an_error() {
        let (ask, asked) = std::sync::mpsc::channel();
        // Neither could end before the other has begun.
        let done = aside("test", move || asked.recv(), || ask.send(7)).unwrap();
        assert_eq!(done, (Ok(7), Ok(())));
        let error = aside("test-panic", || panic!("as a test wants it"), || ()).unwrap_err();
        assert_eq!(error.to_string(), "thread test-panic has given up");
    }
}
