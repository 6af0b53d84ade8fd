//! Admission control: the plugins that every write passes. In the mutating phase each may change the object or
//! refuse it; then the object is validated; in the validating phase each may only refuse it.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission` and `plugin/pkg/admission`.

mod admission_policy;
mod affinity;
mod annotations;
mod attributes;
mod cel;
mod certificates;
mod chain;
mod classes;
pub(crate) mod compat;
mod config;
mod deny;
mod dynamic;
mod escalation;
mod event_rate_limit;
pub(crate) mod exemption;
mod external_ips;
mod images;
mod limit_ranger;
mod match_resources;
mod namespace;
mod node_restriction;
mod node_selector;
mod node_taint;
mod owner_references;
mod parse_cache;
mod pod_security;
mod priority;
mod reinvocation;
mod request;
mod resize;
mod resource_claims;
mod resource_quota;
mod service_account;
mod storage;
mod toleration_restriction;
mod tolerations;
mod topology;
pub(crate) mod verb;
mod webhooks;

use async_trait::async_trait;
use serde_json::Value;

pub use admission_policy::Policies;
pub(crate) use annotations::{PATCH_ANNOTATION, annotated};
pub use attributes::Attributes;
pub use certificates::SigningRequests;
pub(crate) use chain::{Chain, chain};
pub use classes::Classes;
#[doc(hidden)]
pub use compat::Admission;
pub use config::{AdmissionConfig, AdmissionConfigError};
pub use escalation::Escalation;
pub use limit_ranger::LimitRanger;
pub use namespace::NamespaceLifecycle;
pub use node_restriction::NodeRestriction;
pub use pod_security::{PodSecurity, check_pod_security};
pub use priority::Priority;
pub use resource_quota::ResourceQuota;
pub use service_account::ServiceAccount;
pub use storage::protection_finalizer;
pub use tolerations::DefaultTolerationSeconds;
pub use webhooks::Webhooks;

use crate::error::Result;
use crate::lister::Listers;
use crate::request::{RequestContext, Target};
use crate::resource::Connector;

#[doc(hidden)]
pub use self::MutableAttributes as Attempt;

/// The operation of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// `CREATE`.
    Create,
    /// `UPDATE`.
    Update,
    /// `DELETE`.
    Delete,
}

/// A write in the mutating phase. Upstream: `admission.Attributes`.
pub struct MutableAttributes<'a> {
    /// The request's user and options.
    pub writer: &'a RequestContext,
    /// The object or subresource.
    pub target: &'a Target,
    /// The operation.
    pub operation: Operation,
    /// The new object; `None` for a deletion.
    pub object: Option<&'a mut Value>,
    /// The existing object; `None` for a creation.
    pub old: Option<&'a Value>,
}

/// A CONNECT request: exec, attach, port-forward or a proxy.
pub struct ConnectAttributes<'a> {
    /// The request's user and options.
    pub writer: &'a RequestContext,
    /// The pod, service or node.
    pub target: &'a Target,
    /// The subresource.
    pub connector: Connector,
    /// The `PodExecOptions`, or whichever kind the subresource has.
    pub options: &'a mut Value,
}

/// An admission plugin. Upstream: `MutationInterface` and `ValidationInterface`.
#[async_trait]
pub(crate) trait AdmissionPlugin: Send + Sync {
    /// The mutating phase. The object has not been validated yet, and the plugin may be reinvoked.
    ///
    /// # Errors
    /// The write is denied.
    async fn admit(&self, _listers: &dyn Listers, _attrs: MutableAttributes<'_>) -> Result<()> {
        Ok(())
    }

    /// The validating phase, on the object as it will be stored.
    ///
    /// # Errors
    /// The write is denied.
    async fn validate(&self, _listers: &dyn Listers, _attributes: Attributes<'_>) -> Result<()> {
        Ok(())
    }

    /// Admits a CONNECT request, possibly mutating its options.
    ///
    /// # Errors
    /// The request is denied.
    async fn admit_connect(&self, _listers: &dyn Listers, _attrs: ConnectAttributes<'_>) -> Result<()> {
        Ok(())
    }
}
