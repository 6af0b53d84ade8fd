//! What every write has to pass, one after the other. Each may change the object or refuse it.

mod chain;
mod classes;
mod config;
mod escalation;
mod judge;
mod limits;
mod namespace;
mod nodes;
mod policy;
mod priority;
mod quota;
mod readings;
mod security;
mod service_account;
mod signing;
mod subject;
mod tolerations;
mod webhooks;

use async_trait::async_trait;
use serde_json::Value;

pub(crate) use chain::{Chain, chain};
pub use classes::Classes;
pub use config::{AdmissionConfig, AdmissionConfigError};
pub use escalation::Escalation;
pub use limits::LimitRanger;
pub use namespace::NamespaceLifecycle;
pub use nodes::NodeRestriction;
pub use policy::Policies;
pub use priority::Priority;
pub use quota::ResourceQuota;
pub use security::PodSecurity;
pub use service_account::ServiceAccount;
pub use signing::SigningRequests;
pub use tolerations::DefaultTolerationSeconds;
pub use webhooks::Webhooks;

use crate::engine::{Engine, Target, Writer};
use crate::error::Result;
use crate::resource::Connector;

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
pub struct Attempt<'a> {
    /// Who writes.
    pub writer: &'a Writer,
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
pub struct ConnectAttempt<'a> {
    /// Who connects.
    pub writer: &'a Writer,
    /// The pod, service or node.
    pub target: &'a Target,
    /// The subresource.
    pub connector: Connector,
    /// The `PodExecOptions`, or whichever kind the subresource has.
    pub options: &'a mut Value,
}

/// One thing that writes have to pass.
#[async_trait]
pub trait Admission: Send + Sync {
    /// Lets a write pass, maybe with changes.
    ///
    /// # Errors
    /// It must not be.
    async fn admit(&self, engine: &Engine, attempt: Attempt<'_>) -> Result<()>;

    /// Lets a CONNECT request pass, maybe with other options.
    ///
    /// # Errors
    /// It is denied.
    async fn admit_connect(&self, _engine: &Engine, _attempt: ConnectAttempt<'_>) -> Result<()> {
        Ok(())
    }
}
