//! Notices when the wall clock is set, as NTP does on a host without a clock battery. Timers are monotonic, so one
//! that was computed from a date must then be computed again. Upstream has no counterpart.

use std::time::{Duration, Instant, SystemTime};

/// A smaller step is ignored.
const MIN_JUMP: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Compares the wall clock with the monotonic one. Waking from suspend counts as a jump.
#[derive(Clone, Debug)]
pub struct JumpDetector {
    monotonic: Instant,
    wall: SystemTime,
}

impl Default for JumpDetector {
    fn default() -> JumpDetector {
        JumpDetector { monotonic: Instant::now(), wall: SystemTime::now() }
    }
}

impl JumpDetector {
    /// Whether the clock has jumped since the last call.
    pub fn has_jumped(&mut self) -> bool {
        let before = std::mem::take(self);
        let expected = before.wall + self.monotonic.duration_since(before.monotonic);
        self.wall.duration_since(expected).unwrap_or_else(|behind| behind.duration()) >= MIN_JUMP
    }

    /// Waits for a jump. Cancel safe.
    pub async fn jumped(&mut self) {
        while !self.has_jumped() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_in_either_direction_is_reported_once() {
        let (now, hour) = (SystemTime::now(), Duration::from_secs(3600));
        for wall in [now - hour, now + hour] {
            let mut clock = JumpDetector { wall, ..JumpDetector::default() };
            assert!(clock.has_jumped());
            assert!(!clock.has_jumped());
        }
    }
}
