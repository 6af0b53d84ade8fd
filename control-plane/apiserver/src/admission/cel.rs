//! What expressions about requests may use, and the conditions that policies and webhooks have.

use serde_json::Value as Json;
use skiff_cel::{Ask, Authority, Budget, Expression, Scope, Value};

use super::match_resources::AdmissionRequest;
use crate::auth::{Authorizer, AuthorizerAttributes, User};
use crate::error::Cause;
use crate::object;

/// Answers what the writer may do. The authorizer must have been refreshed.
pub(super) struct CelAuthorizer<'a> {
    authorizer: &'a Authorizer,
    user: &'a User,
}

impl<'a> CelAuthorizer<'a> {
    pub(super) fn new(authorizer: &'a Authorizer, user: &'a User) -> CelAuthorizer<'a> {
        CelAuthorizer { authorizer, user }
    }

    /// The names that all expressions about a request may use.
    pub(super) fn scope<'s>(&'s self, subject: &'s AdmissionRequest<'_>) -> Scope<'s> {
        let target = subject.target;
        let request = Ask {
            group: target.resource.group.clone(),
            resource: target.resource.plural.clone(),
            subresource: subject.subresource().to_owned(),
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            ..Ask::default()
        };
        Scope::new()
            .with("object", read(subject.object))
            .with("oldObject", read(subject.old))
            .with("request", Value::read(&subject.request, None))
            .with("namespaceObject", read(subject.namespace.as_ref()))
            .with("authorizer", Value::Authority(Box::new(Authority::new(self, request))))
    }
}

fn read(json: Option<&Json>) -> Value<'_> {
    json.map_or(Value::Null, |json| Value::read(json, None))
}

impl skiff_cel::Authorizer for CelAuthorizer<'_> {
    fn may(&self, ask: &Ask) -> bool {
        self.authorizer.allows_cached(&AuthorizerAttributes {
            user: self.user,
            verb: &ask.verb,
            group: &ask.group,
            resource: &ask.resource,
            subresource: &ask.subresource,
            namespace: &ask.namespace,
            name: &ask.name,
            path: &ask.path,
            selector: "",
        })
    }
}

/// Names that all expressions about requests may use.
pub(super) const NAMES: [&str; 5] = ["object", "oldObject", "request", "namespaceObject", "authorizer"];

/// Conditions that all have to hold: `matchConditions`.
#[derive(Debug, Default)]
pub(super) struct MatchConditions(Vec<(String, Expression)>);

impl MatchConditions {
    /// Reads them, with what is wrong with those that cannot be read.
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

    /// Whether they hold.
    ///
    /// # Errors
    /// One cannot be decided, and none does not hold.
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

/// Reads an expression out of a field.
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
