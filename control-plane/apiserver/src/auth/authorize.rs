//! The authorizer chain: `system:masters`, then the configured authorizers until one allows or denies.
//! Upstream: pkg/kubeapiserver/authorizer, plugin/pkg/auth/authorizer/rbac.

use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::authorization_config::{AuthorizationConfig, Mode};
use super::authorization_webhook::Verdict;
use super::node_authorizer::Nodes;
use super::rbac_index::{Binding, Grant, Index, RoleKind, RoleRef};
use super::{PolicyRule, User};
use crate::cache::{Cache, Caches};
use crate::error::{Error, Result};
use crate::resource::Registry;

const GROUP: &str = "rbac.authorization.k8s.io";
/// The version of a resource in a check that holds for all of its versions.
const ANY_VERSION: &str = "*";

/// The attributes of a request that are authorized. Upstream: `authorizer.Attributes`.
#[derive(Debug, Clone, Copy)]
pub struct AuthorizerAttributes<'a> {
    /// The requesting user.
    pub user: &'a User,
    /// The verb: `get`, `list`, `create`, ...
    pub verb: &'a str,
    /// The resource's group.
    pub group: &'a str,
    /// The resource; empty for a non-resource URL.
    pub resource: &'a str,
    /// The subresource; empty for none.
    pub subresource: &'a str,
    /// The namespace; empty for all.
    pub namespace: &'a str,
    /// The object's name; empty for a collection.
    pub name: &'a str,
    /// The path of a non-resource URL.
    pub path: &'a str,
    /// The field selector of a list or watch, such as `spec.nodeName=a`. RBAC ignores it.
    pub selector: &'a str,
}

impl<'a> AuthorizerAttributes<'a> {
    /// A user and a verb, with all other attributes empty.
    pub(crate) fn of(user: &'a User, verb: &'a str) -> AuthorizerAttributes<'a> {
        AuthorizerAttributes {
            user,
            verb,
            group: "",
            resource: "",
            subresource: "",
            namespace: "",
            name: "",
            path: "",
            selector: "",
        }
    }

    /// Whether it is a resource request, not a non-resource URL.
    pub(crate) fn is_resource_request(&self) -> bool {
        !self.resource.is_empty() || self.path.is_empty()
    }

    /// The 403 that refuses it; `reason` may be empty.
    pub(crate) fn forbidden(&self, reason: &str) -> Error {
        let AuthorizerAttributes { user, verb, group, resource, .. } = *self;
        let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        if !self.is_resource_request() {
            let message =
                format!("forbidden: User {:?} cannot {verb} path {:?}{reason}", user.name, self.path);
            return Error::new(403, "Forbidden", message);
        }
        let what = match self.subresource {
            "" => resource.to_owned(),
            subresource => format!("{resource}/{subresource}"),
        };
        let scope = match self.namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        let why = format!(
            "User {:?} cannot {verb} resource {what:?} in API group {group:?} {scope}{reason}",
            user.name
        );
        Error::forbidden_in(group, resource, self.name, why)
    }
}

/// The decision of the authorizer chain.
pub(crate) enum Decision {
    /// By another authorizer than RBAC, with its reason if it has one.
    Allowed(String),
    /// By RBAC.
    Granted(Grant),
    Refused(Refusal),
}

/// Why no authorizer has allowed a request.
#[derive(Default)]
pub(crate) struct Refusal {
    reasons: Vec<String>,
    /// An authorizer has denied it, and not just had no opinion.
    pub(crate) denied: bool,
    /// Of the webhooks that failed.
    pub(crate) errors: Vec<String>,
}

impl Decision {
    pub(crate) fn is_allowed(&self) -> bool {
        self.refusal().is_none()
    }

    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        match self {
            Decision::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// The `status.reason` of an access review.
    pub(crate) fn reason(self) -> String {
        match self {
            Decision::Allowed(reason) => reason,
            Decision::Granted(grant) => format!("RBAC: allowed by {grant}"),
            Decision::Refused(refusal) => refusal.reasons.join("\n"),
        }
    }
}

/// The errors of bindings whose role does not exist, as one text; empty for none.
fn unresolved(grants: &[Grant]) -> String {
    const MAX_REPORTED: usize = 20;
    let mut errors: Vec<String> = Vec::new();
    for grant in grants.iter().filter(|grant| grant.rules.is_none()).take(MAX_REPORTED) {
        let error = grant.binding.role_ref.not_found();
        if !errors.contains(&error) {
            errors.push(error);
        }
    }
    if errors.len() > 1 { format!("[{}]", errors.join(", ")) } else { errors.concat() }
}

/// The authorizer chain. Node and RBAC are fed by the watch caches.
pub struct Authorizer {
    pub(crate) config: AuthorizationConfig,
    cluster_roles: Arc<Cache>,
    roles: Arc<Cache>,
    cluster_bindings: Arc<Cache>,
    bindings: Arc<Cache>,
    index: Mutex<Index>,
    nodes: Nodes,
}

impl Authorizer {
    /// Starts the caches of roles, bindings and the Node authorizer's graph.
    ///
    /// # Errors
    /// The registry lacks one of these resources.
    pub fn new(registry: &Registry, caches: &Caches) -> Result<Authorizer> {
        let cache = |plural| -> Result<Arc<Cache>> {
            caches.of(registry.get(GROUP, "v1", plural).ok_or_else(Error::unknown_resource)?)
        };
        Ok(Authorizer {
            config: AuthorizationConfig::default(),
            cluster_roles: cache("clusterroles")?,
            roles: cache("roles")?,
            cluster_bindings: cache("clusterrolebindings")?,
            bindings: cache("rolebindings")?,
            index: Mutex::default(),
            nodes: Nodes::new(registry, caches)?,
        })
    }

    /// Whether a request is allowed.
    ///
    /// # Errors
    /// The RBAC caches have not synced; until then only `system:masters` is allowed.
    pub async fn allows(&self, authz: &AuthorizerAttributes<'_>) -> Result<bool> {
        Ok(self.decide(authz, ANY_VERSION).await?.is_allowed())
    }

    /// The same for a version of the resource, with the reason.
    pub(crate) async fn decide(&self, authz: &AuthorizerAttributes<'_>, version: &str) -> Result<Decision> {
        if !authz.user.is_master() {
            self.refresh().await?;
            if authz.user.node().is_some() {
                self.nodes.refresh(authz).await?;
            }
        }
        Ok(self.evaluate(authz, version).await)
    }

    /// The decision on a request, as of the last [`Authorizer::refresh`]. CEL cannot yield, so the thread leaves the
    /// runtime while a webhook is called. A runtime with one thread has only the cached verdicts.
    pub(crate) fn decide_cached(&self, authz: &AuthorizerAttributes<'_>) -> Decision {
        let mut evaluation = pin!(self.evaluate(authz, ANY_VERSION));
        if let Some(decision) = evaluation.as_mut().now_or_never() {
            return decision;
        }
        let runtime = Handle::current();
        match runtime.runtime_flavor() {
            RuntimeFlavor::MultiThread => tokio::task::block_in_place(|| runtime.block_on(evaluation)),
            _ => Decision::Refused(Refusal::default()),
        }
    }

    /// Waits only for webhooks.
    async fn evaluate(&self, authz: &AuthorizerAttributes<'_>, version: &str) -> Decision {
        if authz.user.is_master() {
            return Decision::Allowed(String::new());
        }
        if super::in_process::is_requester(authz.user)
            && let granted @ Decision::Granted(_) = self.rbac(authz)
        {
            return granted;
        }
        let (modes, mut refusal) = (self.config.modes(), Refusal::default());
        for mode in modes.iter() {
            let reason = match mode {
                Mode::Node => match authz.user.node().map(|node| self.nodes.authorize(node, authz)) {
                    Some(Ok(())) => return Decision::Allowed(String::new()),
                    Some(Err(reason)) => reason,
                    None => continue,
                },
                Mode::Rbac => match self.rbac(authz) {
                    Decision::Refused(own) => own.reasons.concat(),
                    granted => return granted,
                },
                // Upstream turns anonymous requests off with this mode.
                Mode::AlwaysAllow if authz.user.is_in("system:unauthenticated") => continue,
                Mode::AlwaysAllow => return Decision::Allowed(String::new()),
                Mode::AlwaysDeny => "Everything is forbidden.".to_owned(),
                Mode::Webhook(webhook) => match webhook.authorize(authz, version).boxed().await {
                    Ok(Verdict::Allow(reason)) => return Decision::Allowed(reason),
                    Ok(Verdict::NoOpinion(reason)) => reason,
                    Ok(Verdict::Deny(reason)) => {
                        refusal = Refusal { denied: true, ..Refusal::default() };
                        reason
                    }
                    Err(error) => {
                        refusal
                            .errors
                            .push(format!("authorization webhook {:?}: {error}", webhook.settings.name));
                        refusal.denied = webhook.settings.denies_on_failure;
                        String::new()
                    }
                },
            };
            if !reason.is_empty() {
                refusal.reasons.push(reason);
            }
            if refusal.denied {
                break;
            }
        }
        Decision::Refused(refusal)
    }

    /// The decision of RBAC alone, as of the last [`Authorizer::refresh`].
    pub(crate) fn rbac(&self, authz: &AuthorizerAttributes<'_>) -> Decision {
        let mut grants = self.index.lock().grants(authz.user, authz.namespace);
        if let Some(found) = grants.iter().position(|grant| grant.rules().any(|rule| rule.allows(authz))) {
            return Decision::Granted(grants.swap_remove(found));
        }
        let errors = unresolved(&grants);
        let reasons = Vec::from_iter((!errors.is_empty()).then(|| format!("RBAC: {errors}")));
        Decision::Refused(Refusal { reasons, ..Refusal::default() })
    }

    /// Whether the chain has a webhook, whose rules cannot be listed.
    pub(crate) fn has_webhook(&self) -> bool {
        self.config.has_webhook()
    }

    /// Authorizes a request.
    ///
    /// # Errors
    /// 403, with the attributes and the reason; 500 if a webhook has failed, and no authorizer allows it.
    pub async fn check(&self, authz: &AuthorizerAttributes<'_>) -> Result<()> {
        self.check_version(authz, ANY_VERSION).await
    }

    /// The same for a version of the resource.
    pub(crate) async fn check_version(&self, authz: &AuthorizerAttributes<'_>, version: &str) -> Result<()> {
        match self.decide(authz, version).await? {
            Decision::Refused(refusal) if !refusal.errors.is_empty() => {
                Err(Error::internal(refusal.errors.join("; ")))
            }
            refused @ Decision::Refused(_) => Err(authz.forbidden(&refused.reason())),
            _ => Ok(()),
        }
    }

    /// All rules that apply to a user, cluster-wide and in a namespace.
    ///
    /// # Errors
    /// As [`Authorizer::allows`].
    pub async fn rules_of(&self, user: &User, namespace: &str) -> Result<Vec<PolicyRule>> {
        Ok(self.resolve(user, namespace).await?.0)
    }

    /// The same, and the errors of bindings whose role does not exist.
    pub(crate) async fn resolve(&self, user: &User, namespace: &str) -> Result<(Vec<PolicyRule>, String)> {
        self.refresh().await?;
        let grants = self.index.lock().grants(user, namespace);
        // A role that is bound many times is copied once.
        let mut seen = std::collections::HashSet::new();
        let distinct = grants.iter().filter(|grant| seen.insert(&grant.binding.role_ref));
        Ok((distinct.flat_map(Grant::rules).cloned().collect(), unresolved(&grants)))
    }

    /// The rules of a Role; of a ClusterRole if the namespace is empty.
    ///
    /// # Errors
    /// 404 if it does not exist.
    pub async fn rules_of_role(&self, namespace: &str, name: &str) -> Result<Vec<PolicyRule>> {
        self.refresh().await?;
        let kind = if namespace.is_empty() { RoleKind::ClusterRole } else { RoleKind::Role };
        let role_ref = RoleRef { kind, name: name.to_owned() };
        let rules = self.index.lock().role(namespace, &role_ref);
        let plural = kind.resource().unwrap_or_default();
        let not_found = || Error::new(404, "NotFound", format!("{plural}.{GROUP} {name:?} not found"));
        rules.map(|rules| rules.to_vec()).ok_or_else(not_found)
    }

    /// Updates the RBAC index from the caches.
    pub(crate) async fn refresh(&self) -> Result<()> {
        macro_rules! follow {
            ($cache:ident, $make:expr) => {
                let known = self.index.lock().$cache.revision();
                if known == 0 || known != self.$cache.revision() {
                    let (objects, revision) = self.$cache.objects("").await?;
                    let mut index = self.index.lock();
                    if index.$cache.revision() < revision {
                        index.$cache.update(&objects, revision, $make);
                    }
                }
            };
        }
        follow!(cluster_roles, PolicyRule::all);
        follow!(roles, PolicyRule::all);
        follow!(cluster_bindings, Binding::read);
        follow!(bindings, Binding::read);
        Ok(())
    }
}
