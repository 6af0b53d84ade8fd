//! Several things at the same time.

use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Builder, available_parallelism};

use crate::error::{Error, Result};

/// More would only wait for the disk together.
const MAX_THREADS: usize = 8;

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
        let thread =
            thread.map_err(|error| Error::Other(format!("failed to start thread {name}: {error}")))?;
        let here = here();
        let aside =
            thread.join().map_err(|_| Error::Other(format!("thread {name} exited without a result")))?;
        Ok((aside, here))
    })
}

/// Does `work` for each item, on as many threads as there are cores; answers in the order of the items.
///
/// # Errors
/// That of the first item that failed: none is begun after a failure. Or as [`aside`].
pub(crate) fn on_all_cores<T: Sync, R: Send>(
    name: &str,
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let step = || {
        let at = next.fetch_add(1, Ordering::Relaxed);
        let done = work(items.get(at)?).inspect_err(|_| next.store(items.len(), Ordering::Relaxed));
        Some((at, done))
    };
    let threads = available_parallelism().map_or(1, NonZero::get).min(MAX_THREADS).min(items.len());
    let mut done = steps(name, threads, &step)?;
    done.sort_unstable_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, done)| done).collect()
}

/// Has so many threads, this one among them, take steps until there are none.
fn steps<R: Send>(name: &str, threads: usize, step: &(dyn Fn() -> Option<R> + Sync)) -> Result<Vec<R>> {
    let own = || std::iter::from_fn(step).collect::<Vec<R>>();
    if threads <= 1 {
        return Ok(own());
    }
    let (others, mut done) = aside(name, || steps(name, threads - 1, step), own)?;
    done.extend(others?);
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_keep_their_order_and_the_first_failure_counts() {
        let items: Vec<usize> = (0..10_000).collect();
        let below = |end| {
            on_all_cores("test", &items, |n| if *n < end { Ok(*n) } else { Err(Error::Other(n.to_string())) })
        };
        assert_eq!(below(items.len()).unwrap(), items);
        assert_eq!(below(7_000).unwrap_err().to_string(), "7000");
    }

    #[test]
    fn both_are_done_and_a_panic_is_an_error() {
        let (ask, asked) = std::sync::mpsc::channel();
        // Neither could end before the other has begun.
        let done = aside("test", move || asked.recv(), || ask.send(7)).unwrap();
        assert_eq!(done, (Ok(7), Ok(())));
        let error = aside("test-panic", || panic!("as a test wants it"), || ()).unwrap_err();
        assert_eq!(error.to_string(), "thread test-panic exited without a result");
    }
}
