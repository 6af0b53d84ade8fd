//! Privilege escalation prevention: to write a role or binding, a user must hold all that it grants, or have
//! the verb `escalate` or `bind`. Upstream: the `policybased` storages of pkg/registry/rbac.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::{AdmissionPlugin, MutableAttributes, Operation};
use crate::auth::{Authorizer, AuthorizerAttributes, Binding, RoleKind, User};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::rbac::{BudgetExceeded, Coverage, PolicyRule, quoted};
use crate::request::Target;

const GROUP: &str = "rbac.authorization.k8s.io";
/// Comparison budget of one check; binding `admin` takes about 100,000.
const BUDGET: usize = 50_000_000;
/// Maximum missing permissions in a denial.
const MAX_REPORTED: usize = 100;

/// Prevents RBAC privilege escalation.
pub struct Escalation {
    authorizer: Arc<Authorizer>,
}

impl Escalation {
    /// Checks permissions with this authorizer.
    #[must_use]
    pub fn new(authorizer: Arc<Authorizer>) -> Escalation {
        Escalation { authorizer }
    }

    async fn admit_role(&self, user: &User, target: &Target, new: &Value, old: Option<&Value>) -> Result<()> {
        let escalate = AuthorizerAttributes {
            group: GROUP,
            resource: &target.resource.plural,
            namespace: &target.namespace,
            // As for `create` itself, `resourceNames` do not apply to a new object.
            name: if old.is_some() { &target.name } else { "" },
            ..AuthorizerAttributes::of(user, "escalate")
        };
        if self.authorizer.allows(&escalate).await? {
            return Ok(());
        }
        self.confirm_held(user, target, PolicyRule::all(new)).await?;
        // An aggregated role gets the rules of whichever roles its selectors match.
        let is_aggregated = |role: &Value| {
            role["aggregationRule"]["clusterRoleSelectors"].as_array().is_some_and(|all| !all.is_empty())
        };
        if (is_aggregated(new) || old.is_some_and(is_aggregated))
            && !self.missing(user, target, PolicyRule::everything().into()).await?.is_empty()
        {
            let why = "must have cluster-admin privileges to use the aggregationRule";
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        Ok(())
    }

    async fn admit_binding(&self, user: &User, target: &Target, new: &Value) -> Result<()> {
        let role_ref = Binding::read(new).role_ref;
        let namespace = target.namespace.as_str();
        let is_resolvable = role_ref.kind == RoleKind::ClusterRole || !namespace.is_empty();
        let Some(resource) = role_ref.kind.resource().filter(|_| is_resolvable) else {
            let why = format!("unsupported role reference kind: {:?}", object::text(new, "roleRef.kind"));
            return Err(Error::forbidden(&target.resource, &target.name, why));
        };
        let bind = AuthorizerAttributes {
            group: GROUP,
            resource,
            namespace,
            name: &role_ref.name,
            ..AuthorizerAttributes::of(user, "bind")
        };
        if self.authorizer.allows(&bind).await? {
            return Ok(());
        }
        let scope = if role_ref.kind == RoleKind::Role { namespace } else { "" };
        self.confirm_held(user, target, self.authorizer.rules_of_role(scope, &role_ref.name).await?).await
    }

    async fn confirm_held(&self, user: &User, target: &Target, granted: Vec<PolicyRule>) -> Result<()> {
        let missing = self.missing(user, target, granted).await?;
        if missing.is_empty() {
            return Ok(());
        }
        let missing: BTreeSet<String> = missing.iter().map(PolicyRule::to_string).collect();
        let why = format!(
            "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
            user.name,
            quoted(&user.groups),
            Vec::from_iter(missing).join("\n"),
        );
        Err(Error::forbidden(&target.resource, &target.name, why))
    }

    /// The `granted` rules that the user lacks in the target's namespace.
    async fn missing(
        &self,
        user: &User,
        target: &Target,
        granted: Vec<PolicyRule>,
    ) -> Result<Vec<PolicyRule>> {
        let held = self.authorizer.rules_of(user, &target.namespace).await?;
        let compare = move || -> Result<Vec<PolicyRule>, BudgetExceeded> {
            let (mut coverage, mut missing) = (Coverage::new(&held, BUDGET), Vec::new());
            for rule in &granted {
                if missing.len() < MAX_REPORTED {
                    missing.extend(coverage.missing(rule, MAX_REPORTED - missing.len())?);
                }
            }
            Ok(missing)
        };
        tokio::task::spawn_blocking(compare).await.map_err(Error::internal)?.map_err(|BudgetExceeded| {
            let why = "the rules have too many combinations to check for privilege escalation; writing them \
                       requires the verb escalate or bind";
            Error::forbidden(&target.resource, &target.name, why)
        })
    }
}

#[async_trait]
impl AdmissionPlugin for Escalation {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let (target, user) = (attrs.target, &attrs.writer.user);
        let Some(new) = attrs.object.as_deref() else { return Ok(()) };
        if target.resource.group != GROUP || attrs.operation == Operation::Delete || user.is_master() {
            return Ok(());
        }
        if attrs.old.is_some_and(|old| without_gc_fields(old) == without_gc_fields(new)) {
            return Ok(());
        }
        match target.resource.builtin() {
            "Role" | "ClusterRole" => self.admit_role(user, target, new, attrs.old).await,
            "RoleBinding" | "ClusterRoleBinding" => self.admit_binding(user, target, new).await,
            _ => Ok(()),
        }
    }
}

/// Garbage collector changes need no check. A label does: it can aggregate a role into another.
fn without_gc_fields(object: &Value) -> Value {
    let fields = ["ownerReferences", "finalizers", "managedFields", "resourceVersion", "selfLink"];
    object::without(object.clone(), "metadata", &fields)
}
