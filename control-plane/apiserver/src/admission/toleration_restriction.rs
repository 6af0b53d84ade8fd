//! The plugin `PodTolerationRestriction`: a namespace gives its pods tolerations, and limits theirs.
//!
//! Upstream: `plugin/pkg/admission/podtolerationrestriction` and `pkg/util/tolerations`.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::attributes::{Getter, forbidden, push};
use super::config::ConfigKind;
use super::{AdmissionPlugin, Attributes, MutableAttributes, Operation};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::request::Target;

const DEFAULTS: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const WHITELIST: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";

/// For namespaces without the annotations.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct PodTolerationRestrictionConfig {
    default: Vec<Toleration>,
    whitelist: Vec<Toleration>,
}

impl ConfigKind for PodTolerationRestrictionConfig {
    const VERSIONS: &'static [(&'static str, &'static str)] =
        &[("podtolerationrestriction.admission.k8s.io/v1alpha1", "Configuration")];
}

/// Unlike the API's type it refuses unknown fields: a misspelt `key` would allow every taint.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Toleration {
    #[serde(skip_serializing_if = "String::is_empty")]
    key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    operator: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    value: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    effect: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    toleration_seconds: Option<i64>,
}

impl Toleration {
    fn operator(&self) -> &str {
        if self.operator.is_empty() { "Equal" } else { &self.operator }
    }

    /// Whether it tolerates all that the other does.
    fn covers(&self, other: &Toleration) -> bool {
        let any_value = self.operator() == "Exists";
        let as_long = match self.toleration_seconds.filter(|_| self.effect == "NoExecute") {
            Some(seconds) => other.toleration_seconds.is_some_and(|other| other <= seconds),
            None => true,
        };
        (self.key == other.key || self.key.is_empty() && any_value)
            && (self.effect == other.effect || self.effect.is_empty())
            && (any_value || self.operator() == other.operator() && self.value == other.value)
            && as_long
    }
}

fn tolerations(pod: &Value) -> Result<Vec<Toleration>> {
    let own = Option::deserialize(&pod["spec"]["tolerations"]);
    own.map(Option::unwrap_or_default)
        .map_err(|error| Error::bad_request(format!("spec.tolerations: {error}")))
}

pub(super) struct PodTolerationRestriction {
    pub(super) namespaces: Getter,
    pub(super) config: PodTolerationRestrictionConfig,
}

impl PodTolerationRestriction {
    /// The tolerations in an annotation of the namespace, if it has that.
    async fn annotated(
        &self,
        listers: &dyn Listers,
        target: &Target,
        key: &str,
    ) -> Result<Option<Vec<Toleration>>> {
        let namespace = self.namespaces.get(listers, &target.namespace).await?.value()?;
        match namespace["metadata"]["annotations"][key].as_str() {
            None => Ok(None),
            Some("") => Ok(Some(Vec::new())),
            Some(text) => serde_json::from_str(text).map_err(|error| {
                Error::internal(format!("annotation {key} of namespace {}: {error}", target.namespace))
            }),
        }
    }
}

fn is_best_effort(pod: &Value) -> bool {
    use skiff_kube::pod::{Qos, qos};
    skiff_kube::Object::decode(pod.to_string().as_bytes()).is_ok_and(|pod| qos(&pod) == Qos::BestEffort)
}

#[async_trait]
impl AdmissionPlugin for PodTolerationRestriction {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let (target, operation) = (attrs.target, attrs.operation);
        let Some(pod) = attrs.written("Pod") else { return Ok(()) };
        let mut extra = Vec::new();
        if operation == Operation::Create {
            extra = self
                .annotated(listers, target, DEFAULTS)
                .await?
                .unwrap_or_else(|| self.config.default.clone());
        }
        if !is_best_effort(pod) {
            extra.push(Toleration {
                key: "node.kubernetes.io/memory-pressure".to_owned(),
                operator: "Exists".to_owned(),
                effect: "NoSchedule".to_owned(),
                ..Toleration::default()
            });
        }
        let mut own = tolerations(pod)?;
        if operation == Operation::Create && !extra.is_empty() {
            // Or the 300 seconds of `DefaultTolerationSeconds` would win over a longer default.
            own.retain(|own| !extra.iter().any(|extra| extra.covers(own) && !own.covers(extra)));
            pod["spec"]["tolerations"] = json!(own);
        }
        for toleration in extra {
            if !own.iter().any(|own| own.covers(&toleration)) {
                push(&mut pod["spec"]["tolerations"], json!(toleration));
                own.push(toleration);
            }
        }
        Ok(())
    }

    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some(pod) = attributes.written("Pod") else { return Ok(()) };
        let annotated = self.annotated(listers, attributes.target, WHITELIST).await?;
        let (scope, whitelist) = match &annotated {
            Some(whitelist) => ("namespace", whitelist),
            None => ("cluster", &self.config.whitelist),
        };
        let is_allowed = |own: &Toleration| whitelist.iter().any(|allowed| allowed.covers(own));
        if whitelist.is_empty() || tolerations(pod)?.iter().all(is_allowed) {
            return Ok(());
        }
        let why = format!(
            "pod tolerations (possibly merged with namespace default tolerations) conflict with its {scope} whitelist"
        );
        Err(forbidden(attributes.target, why))
    }
}
