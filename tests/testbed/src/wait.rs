//! Waiting for conditions.

use std::time::Duration;

use skiff_test_support::wait::Poll;
pub use skiff_test_support::wait::{ensure as require, expect_eq};

/// The longest pause between two attempts.
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// How long any one wait may take.
pub(crate) fn timeout() -> Duration {
    let seconds = std::env::var("SKIFF_TEST_TIMEOUT")
        .map_or(180, |text| text.parse().expect("SKIFF_TEST_TIMEOUT is a number of seconds"));
    Duration::from_secs(seconds)
}

/// Tries until an attempt succeeds; panics with the last error when the time is up.
#[track_caller]
pub fn eventually<T>(what: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
    Poll { timeout: timeout(), interval: MAX_PAUSE }.until(what, attempt)
}
