//! The plugin `AlwaysDeny`.
//!
//! Upstream: `plugin/pkg/admission/deny`.

use async_trait::async_trait;

use super::attributes::forbidden;
use super::{Admission, Attempt, ConnectAttempt};
use crate::engine::Engine;
use crate::error::Result;

const MESSAGE: &str = "admission control is denying all modifications";

pub(super) struct AlwaysDeny;

#[async_trait]
impl Admission for AlwaysDeny {
    async fn admit(&self, _engine: &Engine, attempt: Attempt<'_>) -> Result<()> {
        Err(forbidden(attempt.target, MESSAGE))
    }

    async fn admit_connect(&self, _engine: &Engine, attempt: ConnectAttempt<'_>) -> Result<()> {
        Err(forbidden(attempt.target, MESSAGE))
    }
}
