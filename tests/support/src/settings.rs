//! How much a test does: little by default, and more under `make soak`, which sets `SKIFF_SOAK=1`.

use std::str::FromStr;

/// The number in an environment variable, or `default` where that is not set.
///
/// # Panics
/// When it is set to something else.
pub fn number<T: FromStr>(name: &str, default: T) -> T {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        Err(_) => default,
    }
}

/// `soak` under `make soak`, and otherwise `short`.
pub fn scaled<T>(short: T, soak: T) -> T {
    if std::env::var_os("SKIFF_SOAK").is_some_and(|value| value == "1") { soak } else { short }
}
