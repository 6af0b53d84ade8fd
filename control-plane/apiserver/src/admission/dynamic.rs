//! Code shared by admission policies and webhooks: their phases and inputs.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/generic` and `webhook/generic`.

use async_trait::async_trait;
use serde_json::Value;

use super::request::{Action, PendingRequest};
use super::{AdmissionPlugin, Attributes, ConnectAttributes, MutableAttributes, reinvocation};
use crate::error::Result;
use crate::lister::Listers;
use crate::request::{RequestContext, Target};
use crate::resource::Resource;

/// The group of their own configuration.
pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// A plugin that users configure through the API; either mutating or validating.
#[async_trait]
pub(super) trait Dispatcher: Send + Sync {
    fn mutates(&self) -> bool;

    /// Whether it takes part in the second round of mutations; see [`reinvocation`].
    fn reinvokes(&self) -> bool {
        false
    }

    /// Whether it never sees a resource, so that admins cannot be locked out.
    fn exempts(&self, resource: &Resource) -> bool {
        resource.group == GROUP
    }

    /// Checks a new or changed `spec` in [`GROUP`] beyond what its strategy validates.
    async fn check_configuration(
        &self,
        _listers: &dyn Listers,
        _writer: &RequestContext,
        _target: &Target,
        _object: &Value,
    ) -> Result<()> {
        Ok(())
    }

    /// Runs the matching mutations on the request's object.
    async fn mutate(
        &self,
        listers: &dyn Listers,
        pending: PendingRequest<'_>,
        object: Option<&mut Value>,
    ) -> Result<()>;

    /// Runs the matching validations on the request.
    async fn review(
        &self,
        listers: &dyn Listers,
        pending: PendingRequest<'_>,
        object: Option<&Value>,
    ) -> Result<()>;
}

#[async_trait]
impl<T: Dispatcher> AdmissionPlugin for T {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let MutableAttributes { writer, target, operation, object, old } = attrs;
        if !self.mutates()
            || self.exempts(&target.resource)
            || reinvocation::is_second_round() && !self.reinvokes()
        {
            return Ok(());
        }
        let action = Action::Write(operation);
        self.mutate(listers, PendingRequest::new(writer, target, action, old), object).await
    }

    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Attributes { writer, target, operation, object, old } = attributes;
        // Who writes only the status or the metadata is not the author.
        if let Some(object) = object.filter(|_| target.resource.group == GROUP)
            && old.is_none_or(|old| old["spec"] != object["spec"])
        {
            self.check_configuration(listers, writer, target, object).await?;
        }
        if self.mutates() || self.exempts(&target.resource) {
            return Ok(());
        }
        self.review(listers, PendingRequest::new(writer, target, Action::Write(operation), old), object).await
    }

    async fn admit_connect(&self, listers: &dyn Listers, attrs: ConnectAttributes<'_>) -> Result<()> {
        let ConnectAttributes { writer, target, connector, options } = attrs;
        let pending = PendingRequest::new(writer, target, Action::Connect(connector), None);
        match self.mutates() {
            true => self.mutate(listers, pending, Some(options)).await,
            false => self.review(listers, pending, Some(options)).await,
        }
    }
}
