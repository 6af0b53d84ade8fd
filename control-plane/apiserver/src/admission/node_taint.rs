//! The plugin `TaintNodesByCondition`: nothing is scheduled to a new node before the node lifecycle controller
//! has seen its conditions and removed the taint.
//!
//! Upstream: `plugin/pkg/admission/nodetaint`.

use async_trait::async_trait;
use serde_json::json;

use super::attributes::{items, push};
use super::tolerations::NOT_READY;
use super::{AdmissionPlugin, MutableAttributes};
use crate::error::Result;
use crate::lister::Listers;

pub(super) struct TaintNodesByCondition;

#[async_trait]
impl AdmissionPlugin for TaintNodesByCondition {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let Some(node) = attrs.created("Node") else { return Ok(()) };
        let taints = &mut node["spec"]["taints"];
        if !items(taints).any(|taint| taint["key"] == NOT_READY && taint["effect"] == "NoSchedule") {
            push(taints, json!({ "key": NOT_READY, "effect": "NoSchedule" }));
        }
        Ok(())
    }
}
