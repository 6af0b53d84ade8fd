//! The plugins `ValidatingAdmissionPolicy` and `MutatingAdmissionPolicy`: CEL policies that apply through their
//! bindings.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy`.

mod compile;
mod mutate;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use skiff_cel::{Budget, Value};
use tokio::sync::watch;

use self::compile::{Binding, Policy};
use super::annotations::annotate;
use super::cel::CelAuthorizer;
use super::dynamic::{Dispatcher, GROUP};
use super::match_resources::{AdmissionRequest, PendingRequest, namespace_of};
use super::parse_cache::ParseCache;
use super::reinvocation;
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
    namespaces: Arc<Resource>,
    /// All served resources, since parameters may be of any kind.
    served: watch::Receiver<Arc<Registry>>,
    authorizer: Arc<Authorizer>,
    read: ParseCache<Policy>,
    read_bindings: ParseCache<Binding>,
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
            namespaces: get("", "namespaces")?,
            served,
            authorizer,
            read: ParseCache::default(),
            read_bindings: ParseCache::default(),
        })
    }

    /// The resource of a version and kind.
    fn resource_of(&self, (api_version, kind): &(String, String)) -> Result<Arc<Resource>> {
        let found = self.served.borrow().of_kind(api_version, kind).cloned();
        found.ok_or_else(|| Error::internal(format!("failed to find resource for {api_version}, {kind}")))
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

    /// The parameters of a binding; a single null if the policy takes none.
    async fn parameters(
        &self,
        listers: &dyn Listers,
        policy: &Policy,
        binding: &Binding,
        namespace: &str,
    ) -> Result<Vec<Json>> {
        let Some(kind) = &policy.parameters else { return Ok(vec![Json::Null]) };
        let resource = self.resource_of(kind)?;
        let cache: Arc<Cache> = listers.caches().of(&resource)?;
        cache.wait_for_revision(1).await?;
        let namespace = match (resource.namespaced, binding.parameters.namespace.as_str()) {
            (false, _) => "",
            (true, "") => namespace,
            (true, named) => named,
        };
        let found = cache.within(namespace).into_iter().filter(|stored| binding.parameters.means(stored));
        found.map(|stored| stored.value()).collect()
    }

    /// Evaluates a policy for one binding.
    async fn evaluate(
        &self,
        listers: &dyn Listers,
        subject: &AdmissionRequest<'_>,
        policy: &Policy,
        binding: &Binding,
    ) -> Result<Vec<PolicyViolation>> {
        if let Some(problem) = policy.problems.first() {
            return Ok(policy.failure(&format!("{}: {}", problem.field, problem.message)));
        }
        let parameters = match self.parameters(listers, policy, binding, &subject.target.namespace).await {
            Ok(parameters) if parameters.is_empty() && binding.parameters.denies_without => {
                return Ok(
                    policy.failure("no params found for policy binding with `Deny` parameterNotFoundAction")
                );
            }
            Ok(parameters) => parameters,
            Err(error) => return Ok(policy.failure(&error.to_string())),
        };
        let cel_authorizer = CelAuthorizer::new(&self.authorizer, &subject.writer.user);
        let mut violations = Vec::new();
        for parameter in &parameters {
            violations.extend(evaluate_with_param(policy, subject, parameter, &cel_authorizer));
        }
        Ok(violations)
    }
}

/// Evaluates a policy with one parameter.
fn evaluate_with_param(
    policy: &Policy,
    subject: &AdmissionRequest<'_>,
    parameter: &Json,
    cel_authorizer: &CelAuthorizer<'_>,
) -> Vec<PolicyViolation> {
    let mut scope = cel_authorizer.scope(subject).with("params", Value::read(parameter, None));
    let budget = Budget::of_cost(Budget::OBJECT);
    match policy.conditions.hold(&scope, &Budget::of_cost(Budget::MATCH_CONDITIONS)) {
        Ok(true) => {}
        Ok(false) => return Vec::new(),
        Err(why) => return policy.failure(&why),
    }
    for (name, variable) in &policy.variables {
        let value = variable.run(&scope, &budget);
        scope.set_variable(name, value);
    }
    let mut violations = Vec::new();
    for check in &policy.checks {
        match check.holds.holds(&scope, &budget) {
            Ok(true) => {}
            Ok(false) => violations.push(check.violation(&scope, &budget)),
            Err(fault) if fault.is_out_of_budget() => {
                violations.extend(policy.failure(&fault.to_string()));
                break;
            }
            Err(fault) => {
                let why = format!("expression '{}' resulted in error: {fault}", check.holds.text());
                violations.extend(policy.failure(&why));
            }
        }
    }
    violations
}

#[async_trait]
impl Dispatcher for Policies {
    fn mutates(&self) -> bool {
        self.mutates
    }

    fn reinvokes(&self) -> bool {
        true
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
            if reinvocation::should_call(&id) && bound.matches(&pending.subject(Some(object))) {
                let BoundPolicy { policy, binding, stored } = &bound;
                let has_changed =
                    self.change(listers, &pending, object, policy, binding, stored.name()).await?;
                reinvocation::called(id, policy.is_reinvocable, has_changed);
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
        if all.is_empty() {
            return Ok(());
        }
        let subject = pending.subject(object);
        for bound in &all {
            if bound.matches(&subject) {
                for violation in self.evaluate(listers, &subject, &bound.policy, &bound.binding).await? {
                    bound.binding.enforce(&subject, bound.stored.name(), violation)?;
                }
            }
        }
        Ok(())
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
    fn matches(&self, subject: &AdmissionRequest<'_>) -> bool {
        self.policy.match_resources.include(subject) && self.binding.match_resources.include(subject)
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
        pending.namespace = namespace_of(listers, &self.namespaces, pending.target).await?;
        let mut bound = Vec::new();
        for stored in bindings {
            let binding = self.read_bindings.of(&stored, Binding::read)?;
            let Some(policy) = policies.known(&self.policies.key("", &binding.policy)) else { continue };
            bound.push(BoundPolicy { policy: self.read.of(&policy, Policy::read)?, binding, stored });
        }
        Ok(bound)
    }
}

impl Binding {
    /// Applies the binding's `validationActions`.
    fn enforce(&self, subject: &AdmissionRequest<'_>, name: &str, violation: PolicyViolation) -> Result<()> {
        let PolicyViolation { message, code, reason } = violation;
        if self.warns {
            let policy = &self.policy;
            subject.writer.warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{name}': {message}"
            ));
        }
        if self.audits {
            let failure = json!([{ "message": message, "policy": self.policy, "binding": name }]);
            annotate("validation.policy.admission.k8s.io/validation_failure", failure.to_string());
        }
        if !self.denies {
            return Ok(());
        }
        let why = format!(
            "ValidatingAdmissionPolicy '{}' with binding '{name}' denied request: {message}",
            self.policy
        );
        Err(Error::forbidden(&subject.target.resource, &subject.target.name, why).with_reason(code, reason))
    }
}
