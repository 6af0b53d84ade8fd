//! The plugin `AlwaysDeny`.
//!
//! Upstream: `plugin/pkg/admission/deny`.

use async_trait::async_trait;

use super::attributes::forbidden;
use super::{AdmissionPlugin, ConnectAttributes, MutableAttributes};
use crate::error::Result;
use crate::lister::Listers;

const MESSAGE: &str = "admission control is denying all modifications";

pub(super) struct AlwaysDeny;

#[async_trait]
impl AdmissionPlugin for AlwaysDeny {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        Err(forbidden(attrs.target, MESSAGE))
    }

    async fn admit_connect(&self, _listers: &dyn Listers, attrs: ConnectAttributes<'_>) -> Result<()> {
        Err(forbidden(attrs.target, MESSAGE))
    }
}
