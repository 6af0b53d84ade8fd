//! The plugin `PodTopologyLabels`: a pod gets the zone and region labels of its node when it is bound.
//!
//! Upstream: `plugin/pkg/admission/podtopologylabels`.

use async_trait::async_trait;

use super::attributes::{Getter, part};
use super::{AdmissionPlugin, MutableAttributes, Operation};
use crate::error::Result;
use crate::lister::Listers;
use crate::object;
use crate::resource::SubresourceKind;

const LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

pub(super) struct PodTopologyLabels(pub(super) Getter);

#[async_trait]
impl AdmissionPlugin for PodTopologyLabels {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let ("Pod", Operation::Create, Some(object)) =
            (attrs.target.resource.builtin(), attrs.operation, attrs.object)
        else {
            return Ok(());
        };
        let name = match part(attrs.target) {
            None => object::text(object, "spec.nodeName"),
            Some(SubresourceKind::Binding) if object["target"]["kind"] == "Node" => {
                object::text(object, "target.name")
            }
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
