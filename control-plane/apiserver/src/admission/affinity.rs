//! The plugin `LimitPodHardAntiAffinityTopology`: required anti-affinity may only use the node topology.
//!
//! Upstream: `plugin/pkg/admission/antiaffinity`.

use async_trait::async_trait;

use super::attributes::{forbidden, items};
use super::{AdmissionPlugin, Attributes};
use crate::error::Result;
use crate::lister::Listers;
use crate::object;

const HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) struct LimitPodHardAntiAffinityTopology;

#[async_trait]
impl AdmissionPlugin for LimitPodHardAntiAffinityTopology {
    async fn validate(&self, _listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some(pod) = attributes.written("Pod") else { return Ok(()) };
        let terms =
            &pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let Some(key) =
            items(terms).map(|term| object::text(term, "topologyKey")).find(|key| *key != HOSTNAME)
        else {
            return Ok(());
        };
        let why = format!(
            "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is \
             allowed"
        );
        Err(forbidden(attributes.target, why))
    }
}
