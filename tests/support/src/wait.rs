//! Waiting for a condition. Upstream: `wait.PollUntilContextTimeout`.

use std::fmt::Display;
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
    /// Tries until an attempt succeeds.
    ///
    /// # Panics
    /// With the last error, when the time is up.
    #[track_caller]
    pub fn until<T, E: Display>(self, what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
        let deadline = Instant::now() + self.timeout;
        let mut pause = FIRST_PAUSE.min(self.interval);
        loop {
            match attempt() {
                Ok(value) => return value,
                Err(last) if Instant::now() >= deadline => panic!("timed out waiting until {what}: {last}"),
                Err(_) => std::thread::sleep(pause),
            }
            pause = (pause * 3 / 2).min(self.interval);
        }
    }

    /// Tries until an attempt gives something.
    ///
    /// # Panics
    /// When the time is up, also in the middle of an attempt.
    pub async fn until_some<T>(self, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
        let attempts = async {
            loop {
                match attempt().await {
                    Some(value) => return value,
                    None => tokio::time::sleep(self.interval).await,
                }
            }
        };
        tokio::time::timeout(self.timeout, attempts).await.expect("the condition holds in time")
    }
}
