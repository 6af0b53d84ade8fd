//! The plugin `PodNodeSelector`: a namespace gives its pods a node selector, and limits theirs.
//!
//! Upstream: `plugin/pkg/admission/podnodeselector`.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::Value;

use super::attributes::{Getter, forbidden};
use super::config::ConfigKind;
use super::{AdmissionPlugin, Attributes, MutableAttributes};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::request::Target;

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// In the configuration, the selector of namespaces without the annotation.
const CLUSTER_DEFAULT: &str = "clusterDefaultNodeSelector";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PodNodeSelectorConfig {
    /// For each namespace, the labels that its pods may select.
    #[serde(default, rename = "podNodeSelectorPluginConfig")]
    selectors: BTreeMap<String, Labels>,
}

impl ConfigKind for PodNodeSelectorConfig {
    const VERSIONS: &'static [(&'static str, &'static str)] = &[];
}

/// Written as `a=b,c=d`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
struct Labels(BTreeMap<String, String>);

#[derive(Debug, thiserror::Error)]
#[error("invalid selector: {0:?} is not of the form key=value")]
struct InvalidSelector(String);

impl TryFrom<String> for Labels {
    type Error = InvalidSelector;

    fn try_from(text: String) -> Result<Labels, InvalidSelector> {
        let is_plain = |word: &str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
        let label = |term: &str| match term.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
            Some((key, value)) if !key.is_empty() && is_plain(key) && is_plain(value) => {
                Ok((key.to_owned(), value.to_owned()))
            }
            _ => Err(InvalidSelector(term.to_owned())),
        };
        text.split(',').filter(|_| !text.is_empty()).map(label).collect::<Result<_, _>>().map(Labels)
    }
}

pub(super) struct PodNodeSelector {
    pub(super) namespaces: Getter,
    pub(super) config: PodNodeSelectorConfig,
}

impl PodNodeSelector {
    /// The selector of the pod's namespace, unless the pod's own contradicts it.
    async fn of_namespace(&self, listers: &dyn Listers, target: &Target, pod: &Value) -> Result<Labels> {
        let namespace = self.namespaces.get(listers, &target.namespace).await?.value()?;
        let labels = match namespace["metadata"]["annotations"][ANNOTATION].as_str() {
            Some(text) => Labels::try_from(text.to_owned()).map_err(Error::internal)?,
            None => self.config.selectors.get(CLUSTER_DEFAULT).cloned().unwrap_or_default(),
        };
        let own = &pod["spec"]["nodeSelector"];
        if labels.0.iter().any(|(key, value)| own.get(key).is_some_and(|own| own != value)) {
            return Err(forbidden(
                target,
                "pod node label selector conflicts with its namespace node label selector",
            ));
        }
        Ok(labels)
    }
}

#[async_trait]
impl AdmissionPlugin for PodNodeSelector {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let target = attrs.target;
        let Some(pod) = attrs.created("Pod") else { return Ok(()) };
        for (key, value) in self.of_namespace(listers, target, pod).await?.0 {
            pod["spec"]["nodeSelector"][key] = value.into();
        }
        Ok(())
    }

    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let (target, Some(pod)) = (attributes.target, attributes.created("Pod")) else { return Ok(()) };
        self.of_namespace(listers, target, pod).await?;
        let Some(Labels(allowed)) = self.config.selectors.get(&target.namespace) else { return Ok(()) };
        let mut own = pod["spec"]["nodeSelector"].as_object().into_iter().flatten();
        if allowed.is_empty()
            || own.all(|(key, value)| allowed.get(key).is_some_and(|allowed| value == allowed))
        {
            return Ok(());
        }
        Err(forbidden(target, "pod node label selector labels conflict with its namespace whitelist"))
    }
}
