//! The authorizer chain: `system:masters`, then Node, then RBAC.
//! Upstream: pkg/kubeapiserver/authorizer, plugin/pkg/auth/authorizer/rbac.

use std::sync::Arc;

use parking_lot::Mutex;

use super::node_authorizer::Nodes;
use super::rbac_index::{Binding, Grant, Index, RoleKind, RoleRef};
use super::{PolicyRule, User};
use crate::cache::{Cache, Caches};
use crate::error::{Error, Result};
use crate::resource::Registry;

const GROUP: &str = "rbac.authorization.k8s.io";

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
    /// The field selector of a list or watch, such as `spec.nodeName=a`. Only the Node authorizer uses it.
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
    /// By `system:masters` or the Node authorizer.
    Allowed,
    /// By RBAC.
    Granted(Grant),
    /// With the authorizers' reasons, if they have any.
    Refused(String),
}

impl Decision {
    pub(crate) fn is_allowed(&self) -> bool {
        !matches!(self, Decision::Refused(_))
    }

    /// The `status.reason` of an access review.
    pub(crate) fn reason(self) -> String {
        match self {
            Decision::Allowed => String::new(),
            Decision::Granted(grant) => format!("RBAC: allowed by {grant}"),
            Decision::Refused(reason) => reason,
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

/// The Node and RBAC authorizers, fed by the watch caches.
pub struct Authorizer {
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
        Ok(self.decide(authz).await?.is_allowed())
    }

    /// The same, with the reason.
    pub(crate) async fn decide(&self, authz: &AuthorizerAttributes<'_>) -> Result<Decision> {
        if !authz.user.is_master() {
            self.refresh().await?;
            if authz.user.node().is_some() {
                self.nodes.refresh(authz).await?;
            }
        }
        Ok(self.cached_decision(authz))
    }

    /// Whether a request is allowed, as of the last [`Authorizer::refresh`].
    pub(crate) fn allows_cached(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        self.cached_decision(authz).is_allowed()
    }

    fn cached_decision(&self, authz: &AuthorizerAttributes<'_>) -> Decision {
        if authz.user.is_master() {
            return Decision::Allowed;
        }
        let mut reasons = Vec::new();
        match authz.user.node().map(|node| self.nodes.authorize(node, authz)) {
            Some(Ok(())) => return Decision::Allowed,
            Some(Err(reason)) if !reason.is_empty() => reasons.push(reason),
            _ => {}
        }
        let mut grants = self.index.lock().grants(authz.user, authz.namespace);
        if let Some(found) = grants.iter().position(|grant| grant.rules().any(|rule| rule.allows(authz))) {
            return Decision::Granted(grants.swap_remove(found));
        }
        let errors = unresolved(&grants);
        if !errors.is_empty() {
            reasons.push(format!("RBAC: {errors}"));
        }
        Decision::Refused(reasons.join("\n"))
    }

    /// Authorizes a request.
    ///
    /// # Errors
    /// 403, with the attributes and the reason.
    pub async fn check(&self, authz: &AuthorizerAttributes<'_>) -> Result<()> {
        match self.decide(authz).await? {
            Decision::Refused(reason) => Err(authz.forbidden(&reason)),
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
