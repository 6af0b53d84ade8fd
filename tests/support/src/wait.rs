//! Waiting for a condition. Upstream: `wait.PollUntilContextTimeout`.
//!
//! An attempt fails with the state that it saw, and a wait that times out shows the last one. Only that one is
//! displayed, so a state that is costly to collect can be a [`std::fmt::from_fn`].

use std::fmt::{Debug, Display};
use std::time::{Duration, Instant};

/// The pause after the first attempt; each later one is half as long again.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// How long and how often a condition is polled.
#[derive(Debug, Clone, Copy)]
pub struct Poll {
    /// How long the wait may take.
    pub timeout: Duration,
    /// The longest pause between two attempts.
    pub interval: Duration,
}

impl Poll {
    /// Polls for `timeout`, with pauses of at most `interval`.
    pub const fn new(timeout: Duration, interval: Duration) -> Poll {
        Poll { timeout, interval }
    }

    /// Tries until an attempt succeeds, with pauses that grow to the interval.
    ///
    /// # Panics
    /// With the last error, when the time is up.
    #[track_caller]
    pub fn until<T, E: Display>(self, what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
        self.until_from(FIRST_PAUSE.min(self.interval), what, attempt)
    }

    /// Like [`Poll::until`], but every pause is the whole interval: for attempts that are costly, or timed.
    ///
    /// # Panics
    /// With the last error, when the time is up.
    #[track_caller]
    pub fn until_steady<T, E: Display>(self, what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
        self.until_from(self.interval, what, attempt)
    }

    /// Like [`Poll::until`], for a caller to whom a timeout is a result.
    ///
    /// # Errors
    /// The last one, when the time is up.
    pub fn try_until<T, E>(self, attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        self.retry(FIRST_PAUSE.min(self.interval), attempt)
    }

    #[track_caller]
    fn until_from<T, E: Display>(
        self,
        pause: Duration,
        what: &str,
        attempt: impl FnMut() -> Result<T, E>,
    ) -> T {
        match self.retry(pause, attempt) {
            Ok(value) => value,
            Err(last) => panic!("timed out waiting until {what}: {last}"),
        }
    }

    fn retry<T, E>(self, mut pause: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match attempt() {
                Err(_) if Instant::now() < deadline => std::thread::sleep(pause),
                last => return last,
            }
            pause = (pause * 3 / 2).min(self.interval);
        }
    }

    /// Tries until an attempt succeeds. Every pause is the whole interval, on tokio's clock, which may be paused.
    ///
    /// # Panics
    /// With the last error, when the time is up, also in the middle of an attempt.
    pub async fn until_async<T, E: Display>(
        self,
        what: &str,
        attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        // Lends the closure to one attempt after the other.
        let attempt = tokio::sync::Mutex::new(attempt);
        self.until_send(what, || async {
            let mut attempt = attempt.lock().await;
            (*attempt)().await
        })
        .await
    }

    /// [`Poll::until_async`] for a wait that must be `Send`, which the compiler cannot prove of an async closure.
    ///
    /// # Panics
    /// With the last error, when the time is up, also in the middle of an attempt.
    pub async fn until_send<T, E: Display, F: Future<Output = Result<T, E>>>(
        self,
        what: &str,
        mut attempt: impl FnMut() -> F,
    ) -> T {
        let (mut last, mut in_attempt) = (None, false);
        let attempts = async {
            loop {
                in_attempt = true;
                match attempt().await {
                    Ok(value) => return value,
                    Err(error) => last = Some(error),
                }
                in_attempt = false;
                tokio::time::sleep(self.interval).await;
            }
        };
        let outcome = tokio::time::timeout(self.timeout, attempts).await;
        outcome.unwrap_or_else(|_| match last {
            None => panic!("timed out waiting until {what}, in the middle of the first attempt"),
            Some(last) if in_attempt => {
                panic!("timed out waiting until {what}, in the middle of an attempt; the one before: {last}")
            }
            Some(last) => panic!("timed out waiting until {what}: {last}"),
        })
    }

    /// Tries until an attempt gives something. Prefer [`Poll::until_async`], which can show a state.
    ///
    /// # Panics
    /// When the time is up, also in the middle of an attempt.
    pub async fn until_some<T>(self, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
        self.until_async("an attempt gives something", async || attempt().await.ok_or("nothing")).await
    }
}

/// For an attempt: an error that shows `state` unless the condition holds.
pub fn ensure(holds: bool, state: impl Display) -> Result<(), String> {
    if holds { Ok(()) } else { Err(state.to_string()) }
}

/// For an attempt: an error that shows both unless they are equal.
pub fn expect_eq<A: PartialEq<B> + Debug, B: Debug>(found: A, expected: B) -> Result<(), String> {
    ensure(found == expected, format_args!("found {found:?}, expected {expected:?}"))
}

/// For an attempt: what was found if the condition holds for it, or else an error that shows it.
pub fn expect_that<T: Debug>(found: T, holds: impl FnOnce(&T) -> bool) -> Result<T, String> {
    if holds(&found) { Ok(found) } else { Err(format!("found {found:?}")) }
}

/// For an attempt: an error that shows the text unless it contains `part`.
pub fn expect_contains(text: &str, part: &str) -> Result<(), String> {
    ensure(text.contains(part), format_args!("no {part:?} in\n{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL: Poll = Poll::new(Duration::from_secs(25), Duration::from_secs(10));

    #[test]
    #[should_panic(expected = "timed out waiting until it is two: found 1, expected 2")]
    fn a_blocking_wait_names_the_state() {
        Poll::new(Duration::ZERO, Duration::ZERO).until("it is two", || expect_eq(1, 2));
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out waiting until it is four: found 3, expected 4")]
    async fn the_panic_names_the_last_state() {
        let mut count = 0;
        POLL.until_async("it is four", async || {
            count += 1;
            expect_eq(count, 4)
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_attempt_ends_at_the_deadline() {
        use futures::FutureExt;

        let (begin, mut errors) = (tokio::time::Instant::now(), vec!["refused"]);
        let wait = POLL.until_async("it answers", async || match errors.pop() {
            Some(error) => Err::<(), _>(error),
            None => std::future::pending().await,
        });
        let panic = std::panic::AssertUnwindSafe(wait).catch_unwind().await.unwrap_err();
        assert_eq!(
            panic.downcast_ref::<String>().unwrap(),
            "timed out waiting until it answers, in the middle of an attempt; the one before: refused"
        );
        assert_eq!(begin.elapsed().as_secs(), POLL.timeout.as_secs());
    }
}
