//! How much a test does. The defaults are those of `make soak`; `scripts/run-test.sh` lowers them
//! for `make test`.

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
