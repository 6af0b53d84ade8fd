//! The plugins `NamespaceLifecycle`, `NamespaceExists` and `NamespaceAutoProvision`.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/namespace/lifecycle` and `plugin/pkg/admission/namespace`.

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::json;

use super::attributes::{Getter, forbidden, project};
use super::{AdmissionPlugin, Attributes, MutableAttributes, Operation};
use crate::error::{Cause, Result};
use crate::lister::Listers;
use crate::resource::Registry;

/// Namespaces that the cluster cannot do without.
const IMMORTAL_NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-public"];

/// What [`NamespaceLifecycle`] reads of a Namespace.
#[derive(Deserialize)]
struct Namespace {
    status: Option<NamespaceStatus>,
}

#[derive(Deserialize)]
struct NamespaceStatus {
    phase: Option<String>,
}

/// Nothing is created in a namespace that is absent or terminating.
pub struct NamespaceLifecycle {
    namespaces: Getter,
}

impl NamespaceLifecycle {
    /// Creates the plugin.
    ///
    /// # Errors
    /// The registry has no Namespaces.
    pub fn new(registry: &Registry) -> Result<NamespaceLifecycle> {
        Ok(NamespaceLifecycle { namespaces: Getter::new(registry, "", "namespaces")? })
    }
}

#[async_trait]
impl AdmissionPlugin for NamespaceLifecycle {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let target = attrs.target;
        let is_namespace = target.resource.builtin() == "Namespace";
        if attrs.operation == Operation::Delete
            && is_namespace
            && IMMORTAL_NAMESPACES.contains(&target.name.as_str())
        {
            return Err(forbidden(target, "this namespace may not be deleted"));
        }
        if attrs.operation != Operation::Create || !target.resource.namespaced {
            return Ok(());
        }
        let name = target.namespace.as_str();
        let stored = self.namespaces.get(listers, name).await?;
        if project::<Namespace>(&stored)?.status.and_then(|status| status.phase).as_deref()
            != Some("Terminating")
        {
            return Ok(());
        }
        let why = format!("unable to create new content in namespace {name} because it is being terminated");
        let cause = Cause {
            reason: "NamespaceTerminating",
            message: format!("namespace {name} is being terminated"),
            field: "metadata.namespace".to_owned(),
        };
        Err(forbidden(target, why).with_causes(&[cause]))
    }
}

/// Nothing is written in a namespace that is absent.
pub(super) struct NamespaceExists(pub(super) Getter);

#[async_trait]
impl AdmissionPlugin for NamespaceExists {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        if attributes.target.resource.namespaced {
            self.0.get(listers, &attributes.target.namespace).await?;
        }
        Ok(())
    }
}

/// Creates the namespace of a new object if it is absent.
pub(super) struct NamespaceAutoProvision(pub(super) Getter);

#[async_trait]
impl AdmissionPlugin for NamespaceAutoProvision {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let (target, Getter(namespaces)) = (attrs.target, &self.0);
        let creates = attrs.operation == Operation::Create && target.part.is_none() && !attrs.writer.dry_run;
        if !creates || !target.resource.namespaced || self.0.find(listers, &target.namespace).await?.is_some()
        {
            return Ok(());
        }
        let namespace = json!({ "metadata": { "name": target.namespace } });
        match listers.client().create(namespaces, "", namespace).await {
            Err(error) if !error.is_already_exists() => Err(forbidden(target, error)),
            _ => Ok(()),
        }
    }
}
