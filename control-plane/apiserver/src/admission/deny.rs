//! The plugin `AlwaysDeny`.
//!
//! Upstream: `plugin/pkg/admission/deny`.

use async_trait::async_trait;

use super::attributes::forbidden;
use super::{AdmissionPlugin, Attempt, ConnectAttempt};
use crate::error::Result;
use crate::lister::Listers;

const MESSAGE: &str = "admission control is denying all modifications";

pub(super) struct AlwaysDeny;

#[async_trait]
impl AdmissionPlugin for AlwaysDeny {
    async fn admit(&self, _listers: &dyn Listers, attempt: Attempt<'_>) -> Result<()> {
        Err(forbidden(attempt.target, MESSAGE))
    }

    async fn admit_connect(&self, _listers: &dyn Listers, attempt: ConnectAttempt<'_>) -> Result<()> {
        Err(forbidden(attempt.target, MESSAGE))
    }
}
