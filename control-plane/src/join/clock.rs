//! The clock skew check of a joining server.

use std::time::{Duration, SystemTime};

use super::{JoinError, ServerUrl, client};

/// Less skew is not measurable: HTTP dates have whole seconds, and the response takes time.
const WARN_SKEW: Duration = Duration::from_secs(3);
/// Certificates are backdated by an hour. With more skew than this, one server's certificates would soon be
/// invalid on the other.
const MAX_SKEW: Duration = Duration::from_secs(45 * 60);

/// Compares the clocks before anything that needs them to agree.
pub(super) async fn check(server: &ServerUrl) -> Result<(), JoinError> {
    // A server that sends no date is no reason to refuse.
    let Some(theirs) = client::time(server).await? else { return Ok(()) };
    match difference(SystemTime::now(), theirs) {
        (apart, _) if apart < WARN_SKEW => Ok(()),
        (apart, way) if apart < MAX_SKEW => {
            tracing::warn!(%server, "this server's clock is {} {way} the cluster's: synchronize both with NTP", shown(apart));
            Ok(())
        }
        (apart, way) => Err(JoinError::Refused(format!(
            "this server's clock is {} {way} that of {server}: certificates issued on one would be invalid on the \
             other; set the clock (for example with NTP) and restart",
            shown(apart)
        ))),
    }
}

fn difference(ours: SystemTime, theirs: SystemTime) -> (Duration, &'static str) {
    match ours.duration_since(theirs) {
        Ok(ahead) => (ahead, "ahead of"),
        Err(behind) => (behind.duration(), "behind"),
    }
}

/// Formats a duration in its two largest units.
fn shown(time: Duration) -> String {
    let units = [("day", 86_400), ("hour", 3_600), ("minute", 60), ("second", 1)];
    let mut rest = time.as_secs();
    let mut parts = Vec::new();
    for (name, seconds) in units {
        let count = rest / seconds;
        rest %= seconds;
        if count > 0 {
            parts.push(format!("{count} {name}{}", if count == 1 { "" } else { "s" }));
        }
    }
    parts.truncate(2);
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_told_as_people_say_them() {
        let now = SystemTime::now();
        assert_eq!(difference(now, now), (Duration::ZERO, "ahead of"));
        assert_eq!(difference(now, now + Duration::from_secs(5)), (Duration::from_secs(5), "behind"));
        assert_eq!(shown(Duration::from_secs(61)), "1 minute 1 second");
        assert_eq!(shown(Duration::from_secs(2 * 86_400 + 3 * 3_600 + 5)), "2 days 3 hours");
    }
}
