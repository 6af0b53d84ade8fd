//! The plugins `ValidatingAdmissionPolicy` and `MutatingAdmissionPolicy`: CEL policies that apply through their
//! bindings.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy`.

mod compile;
mod mutate;
mod validate;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value as Json;
use tokio::sync::watch;

use self::compile::{Binding, Policy};
use super::dynamic::{Dispatcher, GROUP};
use super::parse_cache::ParseCache;
use super::reinvocation;
use super::request::PendingRequest;
use crate::auth::{Authorizer, AuthorizerAttributes};
use crate::cache::Cache;
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::request::{RequestContext, Target};
use crate::resource::{Registry, Resource};
use crate::storage::Stored;

/// The plugin `ValidatingAdmissionPolicy` or `MutatingAdmissionPolicy`.
pub struct Policies {
    /// Whether it is the mutating plugin.
    mutates: bool,
    policies: Arc<Resource>,
    bindings: Arc<Resource>,
    /// All served resources, since parameters may be of any kind.
    served: watch::Receiver<Arc<Registry>>,
    authorizer: Arc<Authorizer>,
    read: ParseCache<Policy>,
    read_bindings: ParseCache<Binding>,
}

/// Why a binding has no parameters.
#[derive(Debug, thiserror::Error)]
enum ParamError {
    #[error("failed to configure policy: failed to find resource referenced by paramKind: '{0}, Kind={1}'")]
    UnknownKind(String, String),
    #[error("failed to configure binding: a cluster-scoped object needs a paramRef with a namespace")]
    NoNamespace,
    #[error(
        "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction"
    )]
    NotFound,
    #[error("failed to configure binding: {0}")]
    Read(Error),
}

/// A failed validation, which denies, warns or audits as the binding says.
struct PolicyViolation {
    message: String,
    code: u16,
    reason: &'static str,
}

impl Policies {
    /// The mutating or the validating plugin.
    ///
    /// # Errors
    /// The registry lacks its resources.
    pub fn new(
        registry: &Registry,
        served: watch::Receiver<Arc<Registry>>,
        authorizer: Arc<Authorizer>,
        mutates: bool,
    ) -> Result<Policies> {
        let get = |group, plural: &str| {
            registry.get(group, "v1", plural).cloned().ok_or_else(Error::unknown_resource)
        };
        let plural = if mutates { "mutatingadmissionpolic" } else { "validatingadmissionpolic" };
        Ok(Policies {
            mutates,
            policies: get(GROUP, &format!("{plural}ies"))?,
            bindings: get(GROUP, &format!("{plural}ybindings"))?,
            served,
            authorizer,
            read: ParseCache::default(),
            read_bindings: ParseCache::default(),
        })
    }

    /// The resource of a version and kind.
    fn resource_of(&self, (api_version, kind): &(String, String)) -> Result<Arc<Resource>, ParamError> {
        let found = self.served.borrow().of_kind(api_version, kind).cloned();
        found.ok_or_else(|| ParamError::UnknownKind(api_version.clone(), kind.clone()))
    }

    /// The author of a policy or binding must be able to read its parameters, since a policy can reveal them.
    async fn authorize_param_access(
        &self,
        writer: &RequestContext,
        target: &Target,
        kind: &(String, String),
        binding: &Binding,
    ) -> Result<()> {
        let Ok(resource) = self.resource_of(kind) else { return Ok(()) };
        let authz = AuthorizerAttributes {
            user: &writer.user,
            verb: "get",
            group: &resource.group,
            resource: &resource.plural,
            subresource: "",
            namespace: &binding.parameters.namespace,
            name: binding.parameters.name(),
            path: "",
            selector: "",
        };
        if self.authorizer.allows(&authz).await? {
            return Ok(());
        }
        let why = format!(
            "user {:?} does not have \"get\" permission on {}",
            writer.user.name,
            resource.qualified()
        );
        Err(Error::forbidden(&target.resource, &target.name, why))
    }

    /// Authorizes the author of a policy or a binding.
    async fn check(
        &self,
        listers: &dyn Listers,
        writer: &RequestContext,
        target: &Target,
        object: &Json,
    ) -> Result<()> {
        match target.resource.builtin() {
            kind if kind == self.policies.kind => match &Policy::read(object).parameters {
                Some(kind) => {
                    self.authorize_param_access(writer, target, kind, &Binding::read(&Json::Null)).await
                }
                None => Ok(()),
            },
            kind if kind == self.bindings.kind => {
                let binding = Binding::read(object);
                let policies = listers.caches().of(&self.policies)?;
                let policy = policies.get(&self.policies.key("", &binding.policy)).await?;
                let policy = policy.map(|policy| self.read.of(&policy, Policy::read)).transpose()?;
                match policy.as_ref().and_then(|policy| policy.parameters.as_ref()) {
                    Some(kind) => self.authorize_param_access(writer, target, kind, &binding).await,
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// The parameters of a binding; a single null if the policy takes none, or the binding names none.
    async fn parameters(
        &self,
        listers: &dyn Listers,
        policy: &Policy,
        binding: &Binding,
        namespace: &str,
    ) -> Result<Vec<Json>, ParamError> {
        let Some(kind) = &policy.parameters else { return Ok(vec![Json::Null]) };
        let resource = self.resource_of(kind)?;
        if !binding.parameters.is_given {
            return Ok(vec![Json::Null]);
        }
        let cache: Arc<Cache> = listers.caches().of(&resource).map_err(ParamError::Read)?;
        cache.wait_for_revision(1).await.map_err(ParamError::Read)?;
        let namespace = match (resource.namespaced, binding.parameters.namespace.as_str()) {
            (false, _) => "",
            (true, "") if namespace.is_empty() => return Err(ParamError::NoNamespace),
            (true, "") => namespace,
            (true, named) => named,
        };
        let found = cache.within(namespace).into_iter().filter(|stored| binding.parameters.means(stored));
        let found =
            found.map(|stored| stored.value()).collect::<Result<Vec<_>>>().map_err(ParamError::Read)?;
        if found.is_empty() && binding.parameters.denies_without {
            Err(ParamError::NotFound)
        } else {
            Ok(found)
        }
    }

    /// As [`Policies::parameters`]; the error says why the policy cannot be evaluated.
    async fn checked_parameters(
        &self,
        listers: &dyn Listers,
        pending: &PendingRequest<'_>,
        bound: &BoundPolicy,
    ) -> Result<Vec<Json>, String> {
        let BoundPolicy { policy, binding, .. } = bound;
        if let Some(problem) = policy.problems.first() {
            return Err(format!("{}: {}", problem.field, problem.message));
        }
        self.parameters(listers, policy, binding, pending.namespace_name())
            .await
            .map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Dispatcher for Policies {
    fn mutates(&self) -> bool {
        self.mutates
    }

    fn reinvokes(&self) -> bool {
        true
    }

    fn exempts(&self, resource: &Resource) -> bool {
        match resource.group.as_str() {
            GROUP => !resource.kind.ends_with("WebhookConfiguration"),
            group => matches!(group, "authentication.k8s.io" | "authorization.k8s.io"),
        }
    }

    async fn check_configuration(
        &self,
        listers: &dyn Listers,
        writer: &RequestContext,
        target: &Target,
        object: &Json,
    ) -> Result<()> {
        self.check(listers, writer, target, object).await
    }

    async fn mutate(
        &self,
        listers: &dyn Listers,
        mut pending: PendingRequest<'_>,
        object: Option<&mut Json>,
    ) -> Result<()> {
        let Some(object) = object else { return Ok(()) };
        for bound in self.bound(listers, &mut pending).await? {
            let id = format!("MutatingAdmissionPolicyBinding/{}", bound.stored.name());
            if reinvocation::should_call(&id)
                && let Some(resource) = bound.matched(&pending, Some(object))
            {
                let has_changed = self.change(listers, &pending, resource, object, &bound).await?;
                reinvocation::called(id, bound.policy.is_reinvocable, has_changed);
            }
        }
        Ok(())
    }

    async fn review(
        &self,
        listers: &dyn Listers,
        mut pending: PendingRequest<'_>,
        object: Option<&Json>,
    ) -> Result<()> {
        let all = self.bound(listers, &mut pending).await?;
        self.validate_all(listers, &pending, object, &all).await
    }
}

/// A policy with one of its bindings.
struct BoundPolicy {
    policy: Arc<Policy>,
    binding: Arc<Binding>,
    /// The binding's object.
    stored: Arc<Stored>,
}

impl BoundPolicy {
    /// The resource as which the policy matches a request, if the binding matches too.
    fn matched<'p>(
        &self,
        pending: &'p PendingRequest<'_>,
        object: Option<&Json>,
    ) -> Option<&'p Arc<Resource>> {
        let matched = self.policy.match_resources.matched(pending, object)?;
        self.binding.match_resources.matched(pending, object).map(|_| matched)
    }
}

impl Policies {
    /// The bound policies, by the names of their bindings. If there are any, it also fetches what their expressions
    /// may read: the request's namespace and the roles.
    async fn bound(
        &self,
        listers: &dyn Listers,
        pending: &mut PendingRequest<'_>,
    ) -> Result<Vec<BoundPolicy>> {
        let bindings = listers.caches().of(&self.bindings)?;
        bindings.wait_for_revision(1).await?;
        let mut bindings = bindings.all();
        if bindings.is_empty() {
            return Ok(Vec::new());
        }
        bindings.sort_by(|one, other| one.name().cmp(other.name()));
        let policies = listers.caches().of(&self.policies)?;
        policies.wait_for_revision(1).await?;
        self.authorizer.refresh().await?;
        let served = self.served.borrow().clone();
        pending.prepare(listers, &served).await?;
        let mut bound = Vec::new();
        for stored in bindings {
            let binding = self.read_bindings.of(&stored, Binding::read)?;
            let Some(policy) = policies.known(&self.policies.key("", &binding.policy)) else { continue };
            bound.push(BoundPolicy { policy: self.read.of(&policy, Policy::read)?, binding, stored });
        }
        Ok(bound)
    }
}
