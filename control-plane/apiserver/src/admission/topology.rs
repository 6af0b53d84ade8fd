//! The plugin `PodTopologyLabels`: a pod gets the zone and region labels of its node when it is bound.
//!
//! Upstream: `plugin/pkg/admission/podtopologylabels`.

use async_trait::async_trait;

use super::attributes::{Getter, part};
use super::{AdmissionPlugin, Attempt, Operation};
use crate::error::Result;
use crate::lister::Listers;
use crate::object;
use crate::resource::Part;

const LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

pub(super) struct PodTopologyLabels(pub(super) Getter);

#[async_trait]
impl AdmissionPlugin for PodTopologyLabels {
    async fn admit(&self, listers: &dyn Listers, attempt: Attempt<'_>) -> Result<()> {
        let ("Pod", Operation::Create, Some(object)) =
            (attempt.target.resource.builtin(), attempt.operation, attempt.object)
        else {
            return Ok(());
        };
        let name = match part(attempt.target) {
            None => object::text(object, "spec.nodeName"),
            Some(Part::Binding) if object["target"]["kind"] == "Node" => object::text(object, "target.name"),
            Some(_) => "",
        };
        if name.is_empty() {
            return Ok(());
        }
        let Some(node) = self.0.find(listers, name).await? else { return Ok(()) };
        for label in LABELS {
            if let Some(value) = node.label(label) {
                object["metadata"]["labels"][label] = value.into();
            }
        }
        Ok(())
    }
}
