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
mod resize;
mod resource_quota;
mod service_account;
mod storage;
mod toleration_restriction;
mod tolerations;
mod topology;
mod webhooks;

use async_trait::async_trait;
use serde_json::Value;

pub use admission_policy::Policies;
pub(crate) use annotations::annotated;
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
pub use pod_security::PodSecurity;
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

/// What is done with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// It is made.
    Create,
    /// It is changed.
    Update,
    /// It is deleted.
    Delete,
}

/// A write that wants to pass.
pub struct MutableAttributes<'a> {
    /// Who writes.
    pub writer: &'a RequestContext,
    /// What is written.
    pub target: &'a Target,
    /// What is done with it.
    pub operation: Operation,
    /// The object as it would be; none where it is deleted.
    pub object: Option<&'a mut Value>,
    /// The object as it is; none where it is made.
    pub old: Option<&'a Value>,
}

/// A CONNECT request that wants to pass: exec, attach, port-forward or a proxy.
pub struct ConnectAttributes<'a> {
    /// Who connects.
    pub writer: &'a RequestContext,
    /// The pod, service or node.
    pub target: &'a Target,
    /// The subresource.
    pub connector: Connector,
    /// The `PodExecOptions`, or whichever kind the subresource has.
    pub options: &'a mut Value,
}

/// An admission plugin.
#[async_trait]
pub(crate) trait AdmissionPlugin: Send + Sync {
    /// The mutating phase: lets a write pass, maybe with changes. The object has not been validated yet, and the
    /// plugin may be called twice.
    ///
    /// # Errors
    /// It must not be.
    async fn admit(&self, _listers: &dyn Listers, _attrs: MutableAttributes<'_>) -> Result<()> {
        Ok(())
    }

    /// The validating phase: lets a write pass as it will be stored.
    ///
    /// # Errors
    /// It is denied.
    async fn validate(&self, _listers: &dyn Listers, _attributes: Attributes<'_>) -> Result<()> {
        Ok(())
    }

    /// Lets a CONNECT request pass, maybe with other options.
    ///
    /// # Errors
    /// It is denied.
    async fn admit_connect(&self, _listers: &dyn Listers, _attrs: ConnectAttributes<'_>) -> Result<()> {
        Ok(())
    }
}
