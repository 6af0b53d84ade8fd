//! Keeps a clock that was never set from dating the CAs. K3s refuses to start before 1980.

use std::time::{Duration, SystemTime};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const WARN_EVERY: u32 = 60;

/// 2025-01-01, before the first release: a clock that shows less is wrong.
pub(super) fn earliest() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_735_689_600)
}

/// What is wrong with this time, if it cannot be the present.
pub(crate) fn problem(now: SystemTime) -> Option<String> {
    let date = super::keys::calendar(now).date();
    (now < earliest()).then(|| format!("the system clock shows {date}; set it, for example with NTP"))
}

/// Waits until the clock is good enough to generate CAs.
pub async fn wait_until_set() {
    let mut polls = 0_u32;
    while let Some(problem) = problem(SystemTime::now()) {
        if polls.is_multiple_of(WARN_EVERY) {
            tracing::warn!("waiting for the clock before the first start: {problem}");
            skiff_net::process::notify(&format!("STATUS={problem}"));
        }
        polls = polls.wrapping_add(1);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if polls > 0 {
        skiff_net::process::notify("STATUS=");
    }
}
