//! The CEL environment of admission policies and webhooks, and their `matchConditions`.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/cel`.

use parking_lot::Mutex;
use serde_json::Value as Json;
use skiff_cel::{Ask, Authority, Budget, Decision, Expression, Scope, Value};

use super::request::VersionedRequest;
use crate::auth::{Authorizer, AuthorizerAttributes, User};
use crate::error::Cause;
use crate::object;

/// The CEL `authorizer` variable, for the requesting user. The authorizer must have been refreshed.
pub(super) struct CelAuthorizer<'a> {
    authorizer: &'a Authorizer,
    user: &'a User,
    /// A repeated check gets the same decision, and calls no webhook again.
    decisions: Mutex<Vec<(Check, Decision)>>,
}

/// A question, and the namespace and name of the service account that it is about, if any.
type Check = (Ask, Option<(String, String)>);
/// The most decisions that are remembered.
const MAX_DECISIONS: usize = 64;

impl<'a> CelAuthorizer<'a> {
    pub(super) fn new(authorizer: &'a Authorizer, user: &'a User) -> CelAuthorizer<'a> {
        CelAuthorizer { authorizer, user, decisions: Mutex::default() }
    }

    /// Binds the variables that all admission expressions may use.
    pub(super) fn scope<'s>(&'s self, subject: &'s VersionedRequest<'_>) -> Scope<'s> {
        let target = subject.pending.target;
        let request = Ask {
            group: target.resource.group.clone(),
            resource: target.resource.plural.clone(),
            subresource: subject.pending.subresource().to_owned(),
            namespace: subject.pending.namespace_name().to_owned(),
            name: target.name.clone(),
            ..Ask::default()
        };
        Scope::new()
            .with("object", read(subject.object.as_deref()))
            .with("oldObject", read(subject.old.as_deref()))
            .with("request", Value::read(&subject.request, None))
            .with("namespaceObject", read(subject.pending.namespace.as_ref()))
            .with("authorizer", Value::Authority(Box::new(Authority::new(self, request))))
    }
}

fn read(json: Option<&Json>) -> Value<'_> {
    json.map_or(Value::Null, |json| Value::read(json, None))
}

impl skiff_cel::Authorizer for CelAuthorizer<'_> {
    fn may(&self, ask: &Ask) -> bool {
        self.decide(None, ask).allowed
    }

    fn decide(&self, service_account: Option<&(String, String)>, ask: &Ask) -> Decision {
        let check = (ask.clone(), service_account.cloned());
        let mut decisions = self.decisions.lock();
        if let Some((_, decision)) = decisions.iter().find(|(known, _)| *known == check) {
            return decision.clone();
        }
        let account = service_account.map(|(namespace, name)| {
            let groups =
                vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
            User::known(&format!("system:serviceaccount:{namespace}:{name}"), groups)
        });
        let decision = self.authorize(account.as_ref().unwrap_or(self.user), ask);
        if decisions.len() < MAX_DECISIONS {
            decisions.push((check, decision.clone()));
        }
        decision
    }
}

impl CelAuthorizer<'_> {
    fn authorize(&self, user: &User, ask: &Ask) -> Decision {
        let decision = self.authorizer.decide_cached(&AuthorizerAttributes {
            user,
            verb: &ask.verb,
            group: &ask.group,
            resource: &ask.resource,
            subresource: &ask.subresource,
            namespace: &ask.namespace,
            name: &ask.name,
            path: &ask.path,
            selector: "",
        });
        let error = decision.refusal().map(|refusal| refusal.errors.join("; ")).unwrap_or_default();
        Decision { allowed: decision.is_allowed(), error, reason: decision.reason() }
    }
}

/// The variables that all admission expressions may use.
pub(super) const NAMES: [&str; 5] = ["object", "oldObject", "request", "namespaceObject", "authorizer"];

/// `matchConditions`, all of which must hold.
#[derive(Debug, Default)]
pub(super) struct MatchConditions(Vec<(String, Expression)>);

impl MatchConditions {
    /// Compiles them; also returns the errors of those that do not compile.
    pub(super) fn read(conditions: &Json, path: &str, names: &[&str]) -> (MatchConditions, Vec<Cause>) {
        let (mut read, mut problems) = (Vec::new(), Vec::new());
        for (at, condition) in conditions.as_array().into_iter().flatten().enumerate() {
            let path = format!("{path}[{at}].expression");
            match expression(condition, "expression", path, names) {
                Ok(expression) => read.push((object::text(condition, "name").to_owned(), expression)),
                Err(problem) => problems.push(problem),
            }
        }
        (MatchConditions(read), problems)
    }

    /// Whether all hold.
    ///
    /// # Errors
    /// One failed to evaluate, and none is false.
    pub(super) fn hold<'a>(&'a self, scope: &Scope<'a>, budget: &Budget) -> Result<bool, String> {
        let mut failed = None;
        for (name, condition) in &self.0 {
            match condition.holds(scope, budget) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(fault) => failed = failed.or(Some(format!("match condition {name:?}: {fault}"))),
            }
        }
        failed.map_or(Ok(true), Err)
    }
}

/// Compiles the expression in a field.
pub(super) fn expression(
    owner: &Json,
    field: &str,
    path: String,
    names: &[&str],
) -> Result<Expression, Cause> {
    let text = object::text(owner, field);
    if text.trim().is_empty() {
        return Err(Cause::required(path, &format!("{field} is not specified")));
    }
    Expression::read(text, names).map_err(|why| {
        Cause::invalid(path, &text.into(), format!("compilation failed: ERROR: <input>:{why}"))
    })
}
