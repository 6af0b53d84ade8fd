//! The authorizer library: `authorizer.group('apps').resource('deployments').check('create')`. Upstream:
//! `k8s.io/apiserver/pkg/cel/library` (`Authz`).

use std::fmt;
use std::sync::Arc;

use skiff_apimachinery::validation;

use super::{Function, method, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    method("path", 1, |values, _| with(values, |ask, value| ask.path = value)),
    method("group", 1, |values, _| with(values, |ask, value| ask.group = value)),
    method("resource", 1, |values, _| with(values, |ask, value| ask.resource = value)),
    method("subresource", 1, |values, _| with(values, |ask, value| ask.subresource = value)),
    method("namespace", 1, |values, _| with(values, |ask, value| ask.namespace = value)),
    method("name", 1, |values, _| with(values, |ask, value| ask.name = value)),
    method("serviceAccount", 2, service_account),
    // A check is made without its selectors, which can only deny more.
    method("fieldSelector", 1, |values, _| with(values, |_, _| {})),
    method("labelSelector", 1, |values, _| with(values, |_, _| {})),
    method("check", 1, check),
    method("allowed", 0, |values, _| Ok(Value::Bool(decision(values)?.allowed))),
    method("reason", 0, |values, _| Ok(Value::Text(decision(values)?.reason.clone().into()))),
    method("errored", 0, |values, _| Ok(Value::Bool(!decision(values)?.error.is_empty()))),
    method("error", 0, |values, _| Ok(Value::Text(decision(values)?.error.clone().into()))),
];

/// What a check costs: as much as Kubernetes says.
const COST: usize = 350_000;

/// Something that may be allowed, or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Ask {
    /// A path that is no object's; the rest is empty then.
    pub path: String,
    pub verb: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
}

/// The result of a check.
#[derive(Debug, Clone, Default)]
pub struct Decision {
    /// Whether the request would be allowed.
    pub allowed: bool,
    /// The authorizer's reason; it may be empty.
    pub reason: String,
    /// Why an authorizer has failed; empty if none has.
    pub error: String,
}

/// Knows what the writer may do.
pub trait Authorizer: Send + Sync {
    /// Whether he may.
    fn may(&self, ask: &Ask) -> bool;

    /// Whether a service account may.
    fn service_account_may(&self, _namespace: &str, _name: &str, _ask: &Ask) -> bool {
        false
    }

    /// The decision with its reason: for the writer, or for the service account of this namespace and name.
    fn decide(&self, service_account: Option<&(String, String)>, ask: &Ask) -> Decision {
        let allowed = match service_account {
            Some((namespace, name)) => self.service_account_may(namespace, name, ask),
            None => self.may(ask),
        };
        Decision { allowed, ..Decision::default() }
    }
}

/// A question in the making, or its answer.
#[derive(Clone)]
pub struct Authority<'a> {
    authorizer: &'a dyn Authorizer,
    ask: Arc<Ask>,
    /// What the request itself is about.
    request: Arc<Ask>,
    /// The namespace and name of the service account that is asked about, in place of the writer.
    service_account: Option<Arc<(String, String)>>,
    decision: Option<Arc<Decision>>,
}

impl<'a> Authority<'a> {
    /// For the writer of a request, and what it is about.
    #[must_use]
    pub fn new(authorizer: &'a dyn Authorizer, request: Ask) -> Authority<'a> {
        Authority {
            authorizer,
            ask: Arc::default(),
            request: request.into(),
            service_account: None,
            decision: None,
        }
    }

    /// Bytes of the question, which each change copies.
    pub(crate) fn bytes(&self) -> usize {
        let Ask { path, verb, group, resource, subresource, namespace, name } = &*self.ask;
        let texts = [path, verb, group, resource, subresource, namespace, name];
        size_of::<Ask>() + texts.iter().map(|text| text.len()).sum::<usize>()
    }

    /// `authorizer.requestResource`.
    pub(crate) fn of_request(&self) -> Authority<'a> {
        Authority { ask: self.request.clone(), ..self.clone() }
    }
}

impl fmt::Debug for Authority<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("ask", &self.ask)
            .field("decision", &self.decision)
            .finish_non_exhaustive()
    }
}

fn authority<'v, 'a>(values: &'v [Value<'a>]) -> Result<&'v Authority<'a>, Fault> {
    match &values[0] {
        Value::Authority(authority) => Ok(authority),
        _ => Err(Fault::no_overload()),
    }
}

fn decision<'v>(values: &'v [Value<'_>]) -> Result<&'v Decision, Fault> {
    authority(values)?.decision.as_deref().ok_or_else(Fault::no_overload)
}

fn with<'a>(values: &[Value<'a>], set: fn(&mut Ask, String)) -> Result<Value<'a>, Fault> {
    let mut authority = Box::new(authority(values)?.clone());
    set(Arc::make_mut(&mut authority.ask), text(values, 1)?.to_string());
    Ok(Value::Authority(authority))
}

fn service_account<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    let (namespace, name) = (text(values, 1)?, text(values, 2)?);
    if !validation::dns1123_subdomain(name).is_empty() {
        return Err(Fault::new("Invalid service account name"));
    }
    if !validation::dns1123_label(namespace).is_empty() {
        return Err(Fault::new("Invalid service account namespace"));
    }
    let service_account = Some(Arc::new((namespace.to_string(), name.to_string())));
    Ok(Value::Authority(Box::new(Authority { service_account, ..authority(values)?.clone() })))
}

fn check<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let mut authority = Box::new(authority(values)?.clone());
    budget.pay(COST)?;
    Arc::make_mut(&mut authority.ask).verb = text(values, 1)?.to_string();
    authority.decision =
        Some(Arc::new(authority.authorizer.decide(authority.service_account.as_deref(), &authority.ask)));
    Ok(Value::Authority(authority))
}
