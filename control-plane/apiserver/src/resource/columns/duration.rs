//! Formats durations as kubectl does: short, with a second unit only where it is significant.
//!
//! Upstream: `k8s.io/apimachinery/pkg/util/duration`.

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;

/// Formats seconds: `45s`, `5m30s`, `42m`, `3h15m`, `20h`, `3d4h`, `9d`, `2y17d`, `9y`.
pub(in crate::resource) fn human(seconds: i64) -> String {
    let two = |big: i64, name: &str, small: i64, small_name: &str| match seconds % big / small {
        0 => format!("{}{name}", seconds / big),
        rest => format!("{}{name}{rest}{small_name}", seconds / big),
    };
    match seconds {
        // Tolerates slight clock skew.
        ..-1 => "<invalid>".to_owned(),
        -1..0 => "0s".to_owned(),
        _ if seconds < 2 * MINUTE => format!("{seconds}s"),
        _ if seconds < 10 * MINUTE => two(MINUTE, "m", 1, "s"),
        _ if seconds < 3 * HOUR => format!("{}m", seconds / MINUTE),
        _ if seconds < 8 * HOUR => two(HOUR, "h", MINUTE, "m"),
        _ if seconds < 2 * DAY => format!("{}h", seconds / HOUR),
        _ if seconds < 8 * DAY => two(DAY, "d", HOUR, "h"),
        _ if seconds < 2 * YEAR => format!("{}d", seconds / DAY),
        _ if seconds < 8 * YEAR => two(YEAR, "y", DAY, "d"),
        _ => format!("{}y", seconds / YEAR),
    }
}
