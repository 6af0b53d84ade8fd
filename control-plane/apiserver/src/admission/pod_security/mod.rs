//! The plugin `PodSecurity`: enforces a namespace's Pod Security Standards on pods, and warns about
//! the templates of pod controllers.
//!
//! Upstream: `k8s.io/pod-security-admission/admission`.

mod baseline;
mod checks;
mod namespace;
mod pod;
mod policy;
mod restricted;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use self::pod::Pod;
use self::policy::PREFIX;
pub(super) use self::policy::PodSecurityConfig;
use super::annotations::annotate;
use super::attributes::{CONTAINER_LISTS, Getter, aggregate, forbidden, items};
use super::{AdmissionPlugin, Attributes};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::resource::{Registry, Resource, SubresourceKind};

/// Enforces a namespace's standard on its pods.
pub struct PodSecurity {
    namespaces: Getter,
    pods: Arc<Resource>,
    config: PodSecurityConfig,
}

impl PodSecurity {
    /// Reads namespaces from this registry. One without labels is `privileged`.
    ///
    /// # Errors
    /// It has none.
    pub fn new(registry: &Registry) -> Result<PodSecurity> {
        Ok(PodSecurity {
            namespaces: Getter::new(registry, "", "namespaces")?,
            pods: registry.get("", "v1", "pods").cloned().ok_or_else(Error::unknown_resource)?,
            config: PodSecurityConfig::default(),
        })
    }

    /// With other defaults, and exemptions.
    pub(super) fn with(self, config: PodSecurityConfig) -> PodSecurity {
        PodSecurity { config, ..self }
    }

    /// Evaluates a pod, or a template, which is never refused.
    async fn validate_pod(
        &self,
        listers: &dyn Listers,
        attributes: Attributes<'_>,
        object: &Value,
    ) -> Result<()> {
        let Attributes { writer, target, .. } = attributes;
        let (exemptions, enforces) = (&self.config.exemptions, target.resource.builtin() == "Pod");
        let note = |key: &str, value: &str| annotate(format!("{PREFIX}/{key}"), value);
        for (reason, exempt, name) in [
            ("namespace", &exemptions.namespaces, &target.namespace),
            ("user", &exemptions.usernames, &writer.user.name),
        ] {
            if exempt.contains(name) {
                note("exempt", reason);
                return Ok(());
            }
        }
        let namespace = self.namespaces.get(listers, &target.namespace).await?;
        let (policy, causes) = self.config.policy(|key| namespace.label(key));
        if let Some(why) = aggregate(causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)))
        {
            note("error", &format!("Failed to parse policy: {why}"));
        }
        let is_privileged = policy.modes().iter().all(|(_, standard)| standard.is_privileged());
        let pod = if is_privileged { Pod::default() } else { Pod::read(object)? };
        if pod
            .spec
            .runtime_class_name
            .as_ref()
            .is_some_and(|class| exemptions.runtime_classes.contains(class))
        {
            note("exempt", "runtimeClass");
            return Ok(());
        }
        if let Some(verdict) = checks::verdict(&pod, policy.audit) {
            note("audit-violations", &format!("would violate {verdict}"));
        }
        if enforces {
            note("enforce-policy", &policy.enforce.to_string());
            if let Some(verdict) = checks::verdict(&pod, policy.enforce) {
                return Err(forbidden(target, format!("violates {verdict}")));
            }
        }
        if let Some(verdict) = checks::verdict(&pod, policy.warn) {
            writer.warn(format!("would violate {verdict}"));
        }
        Ok(())
    }
}

/// Checks a pod against the latest version of a level, such as `baseline`, outside of admission.
///
/// # Errors
/// The violations, as the plugin words them; or why the level or the pod cannot be read.
pub fn check_pod_security(level: &str, pod: &Value) -> std::result::Result<(), String> {
    let level = level.parse().map_err(|error: policy::ParseError| error.to_string())?;
    let pod = Pod::read(pod).map_err(|error| error.to_string())?;
    let verdict = checks::verdict(&pod, policy::Standard { level, version: policy::Version::Latest });
    verdict.map_or(Ok(()), |verdict| Err(format!("violates {verdict}")))
}

/// Whether an update changes what a pod runs or how it is confined. Other updates pass, so that a
/// pod from before the policy can still be relabelled and deleted.
fn is_significant(pod: &Value, old: &Value) -> bool {
    fn images(pod: &Value) -> impl Iterator<Item = &Value> {
        CONTAINER_LISTS
            .into_iter()
            .flat_map(move |list| items(&pod["spec"][list]))
            .map(|container| &container["image"])
    }
    let mut annotations = pod["metadata"]["annotations"].as_object().into_iter().flatten();
    !images(pod).eq(images(old))
        || annotations.any(|(key, value)| {
            key.starts_with(baseline::APP_ARMOR_ANNOTATION) && old["metadata"]["annotations"][key] != *value
        })
}

#[async_trait]
impl AdmissionPlugin for PodSecurity {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some(object) = attributes.object else { return Ok(()) };
        let pod = match (attributes.target.resource.builtin(), attributes.part()) {
            ("Namespace", None) => return self.validate_namespace(listers, attributes, object).await,
            ("Pod", None | Some(SubresourceKind::EphemeralContainers)) => {
                Some(object).filter(|pod| attributes.old.is_none_or(|old| is_significant(pod, old)))
            }
            ("PodTemplate", None) => object.get("template"),
            ("CronJob", None) => object.pointer("/spec/jobTemplate/spec/template"),
            (
                "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job" | "ReplicationController",
                None,
            ) => object.pointer("/spec/template"),
            _ => None,
        };
        match pod.filter(|pod| pod.is_object()) {
            Some(pod) => self.validate_pod(listers, attributes, pod).await,
            None => Ok(()),
        }
    }
}
