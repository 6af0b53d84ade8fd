//! Wiring.

use std::convert::Infallible;

use super::Context;

pub(super) async fn run(_context: &Context) -> Infallible {
    std::future::pending().await
}
