//! The plugin `AlwaysPullImages`: a pod cannot run a private image just because its node has pulled it before.
//!
//! Upstream: `plugin/pkg/admission/alwayspullimages`, which leaves new ephemeral containers out.

use std::collections::HashSet;

use async_trait::async_trait;
use serde_json::Value;

use super::attributes::{CONTAINER_LISTS, aggregate, forbidden, items};
use super::{AdmissionPlugin, Attributes, MutableAttributes};
use crate::error::{Cause, Result};
use crate::lister::Listers;
use crate::object;
use crate::resource::SubresourceKind;

const ALWAYS: &str = "Always";

pub(super) struct AlwaysPullImages;

/// The pull policy of a container or an image volume.
struct PullPolicy {
    list: &'static str,
    index: usize,
    value: String,
}

impl PullPolicy {
    fn path(&self) -> &'static [&'static str] {
        if self.list == "volumes" { &["image", "pullPolicy"] } else { &["imagePullPolicy"] }
    }
}

/// The policies that this write must set to `Always`, and does not.
fn lax_policies(attributes: Attributes<'_>) -> Vec<PullPolicy> {
    let Some(pod) = attributes.object.filter(|_| attributes.target.resource.builtin() == "Pod") else {
        return Vec::new();
    };
    let old = attributes.old.unwrap_or(&Value::Null);
    let of_list = |list: &'static str, path: &str| -> Vec<PullPolicy> {
        let with_image = items(&pod["spec"][list]).enumerate().filter(|(_, item)| !item["image"].is_null());
        with_image
            .map(|(index, item)| PullPolicy { list, index, value: object::text(item, path).to_owned() })
            .collect()
    };
    let mut policies = Vec::new();
    match attributes.part() {
        None if attributes.old.is_none() || !images(pod).is_subset(&images(old)) => {
            policies.extend(CONTAINER_LISTS.into_iter().flat_map(|list| of_list(list, "imagePullPolicy")));
            policies.extend(of_list("volumes", "image.pullPolicy"));
        }
        Some(SubresourceKind::EphemeralContainers) => {
            let list = "ephemeralContainers";
            let known: HashSet<_> = items(&old["spec"][list]).map(|container| &container["name"]).collect();
            policies = of_list(list, "imagePullPolicy");
            policies.retain(|policy| !known.contains(&pod["spec"][list][policy.index]["name"]));
        }
        _ => {}
    }
    policies.retain(|policy| policy.value != ALWAYS);
    policies
}

fn images(pod: &Value) -> HashSet<&str> {
    let containers = CONTAINER_LISTS.into_iter().flat_map(|list| items(&pod["spec"][list]));
    containers.map(|container| object::text(container, "image")).collect()
}

#[async_trait]
impl AdmissionPlugin for AlwaysPullImages {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let policies = lax_policies(attrs.attributes());
        let Some(pod) = attrs.object else { return Ok(()) };
        for policy in policies {
            let item = &mut pod["spec"][policy.list][policy.index];
            *policy.path().iter().fold(item, |owner, field| &mut owner[*field]) = ALWAYS.into();
        }
        Ok(())
    }

    async fn validate(&self, _listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let problems = lax_policies(attributes).into_iter().map(|policy| {
            let field = format!("spec.{}[{}].{}", policy.list, policy.index, policy.path().join("."));
            let cause = Cause::unsupported(field, &policy.value, &[ALWAYS]);
            format!("{}: {}", cause.field, cause.message)
        });
        aggregate(problems).map_or(Ok(()), |why| Err(forbidden(attributes.target, why)))
    }
}
