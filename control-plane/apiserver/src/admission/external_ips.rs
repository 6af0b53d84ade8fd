//! The plugin `DenyServiceExternalIPs`: a Service may keep its `externalIPs`, and gets no new ones.
//!
//! Upstream: `plugin/pkg/admission/network/denyserviceexternalips`.

use std::collections::HashSet;

use async_trait::async_trait;

use super::attributes::{forbidden, items};
use super::{AdmissionPlugin, Attributes};
use crate::error::Result;
use crate::lister::Listers;

pub(super) struct DenyServiceExternalIps;

#[async_trait]
impl AdmissionPlugin for DenyServiceExternalIps {
    async fn validate(&self, _listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some(service) = attributes.written("Service") else { return Ok(()) };
        let old: HashSet<_> =
            attributes.old.iter().flat_map(|old| items(&old["spec"]["externalIPs"])).collect();
        if items(&service["spec"]["externalIPs"]).all(|ip| old.contains(ip)) {
            return Ok(());
        }
        Err(forbidden(attributes.target, "Use of external IPs is denied by admission control"))
    }
}
