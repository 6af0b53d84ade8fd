//! Roles and bindings, parsed once for each revision. Upstream: the rule resolver of pkg/registry/rbac/validation.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

use super::{PolicyRule, User};
use crate::object;
use crate::storage::Stored;

/// The objects of one resource by namespace and name, each with its revision.
#[derive(Debug)]
pub(super) struct Parsed<T> {
    revision: i64,
    by_namespace: BTreeMap<String, BTreeMap<String, (i64, Arc<T>)>>,
}

impl<T> Default for Parsed<T> {
    fn default() -> Self {
        Parsed { revision: 0, by_namespace: BTreeMap::new() }
    }
}

impl<T> Parsed<T> {
    /// The revision of the last update.
    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// Replaces the contents with a list at a revision.
    pub(super) fn update(&mut self, objects: &[Arc<Stored>], revision: i64, parse: impl Fn(&Value) -> T) {
        let mut before = std::mem::take(&mut self.by_namespace);
        for object in objects {
            let known = before.get_mut(object.namespace()).and_then(|names| names.remove(object.name()));
            let known = known.filter(|(revision, _)| *revision == object.revision);
            // One that cannot be read grants nothing.
            let parsed = known.or_else(|| Some((object.revision, Arc::new(parse(&object.value().ok()?)))));
            let names = self.by_namespace.entry(object.namespace().to_owned()).or_default();
            names.extend(parsed.map(|parsed| (object.name().to_owned(), parsed)));
        }
        self.revision = revision;
    }

    fn get(&self, namespace: &str, name: &str) -> Option<&Arc<T>> {
        self.by_namespace.get(namespace)?.get(name).map(|(_, parsed)| parsed)
    }

    /// Those of a namespace, or the cluster-scoped ones where it is empty.
    fn of(&self, namespace: &str) -> impl Iterator<Item = &Arc<T>> + use<'_, T> {
        self.by_namespace.get(namespace).into_iter().flat_map(BTreeMap::values).map(|(_, parsed)| parsed)
    }
}

/// `roleRef.kind`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Deserialize)]
pub(crate) enum RoleKind {
    Role,
    ClusterRole,
    /// Validation refuses it, and it grants nothing.
    #[default]
    #[serde(other)]
    Unknown,
}

impl RoleKind {
    pub(crate) fn resource(self) -> Option<&'static str> {
        match self {
            RoleKind::Role => Some("roles"),
            RoleKind::ClusterRole => Some("clusterroles"),
            RoleKind::Unknown => None,
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(default)]
pub(crate) struct RoleRef {
    pub(crate) kind: RoleKind,
    pub(crate) name: String,
}

impl RoleRef {
    pub(super) fn not_found(&self) -> String {
        match self.kind.resource().and_then(|plural| plural.strip_suffix('s')) {
            Some(singular) => format!("{singular}.rbac.authorization.k8s.io {:?} not found", self.name),
            None => format!("unsupported role reference kind of {:?}", self.name),
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Subject {
    kind: String,
    name: String,
    namespace: String,
}

impl Subject {
    fn is(&self, user: &User) -> bool {
        match self.kind.as_str() {
            "User" => user.name == self.name,
            "Group" => user.is_in(&self.name),
            "ServiceAccount" if !self.namespace.is_empty() => {
                let account = user.name.strip_prefix("system:serviceaccount:");
                account.and_then(|account| account.split_once(':')) == Some((&self.namespace, &self.name))
            }
            _ => false,
        }
    }
}

/// A RoleBinding, or a ClusterRoleBinding where the namespace is empty.
#[derive(Debug)]
pub(crate) struct Binding {
    namespace: String,
    name: String,
    pub(crate) role_ref: RoleRef,
    subjects: Vec<Subject>,
}

impl Binding {
    pub(crate) fn read(binding: &Value) -> Binding {
        let namespace = object::text(binding, "metadata.namespace").to_owned();
        let mut subjects = Vec::<Subject>::deserialize(&binding["subjects"]).unwrap_or_default();
        for subject in subjects.iter_mut().filter(|subject| subject.namespace.is_empty()) {
            subject.namespace.clone_from(&namespace);
        }
        Binding {
            namespace,
            name: object::text(binding, "metadata.name").to_owned(),
            role_ref: RoleRef::deserialize(&binding["roleRef"]).unwrap_or_default(),
            subjects,
        }
    }
}

/// A binding that applies to a user.
pub(crate) struct Grant {
    pub(super) binding: Arc<Binding>,
    /// Which of its subjects the user is.
    subject: usize,
    /// `None` if its role does not exist.
    pub(super) rules: Option<Arc<Vec<PolicyRule>>>,
}

impl Grant {
    pub(super) fn rules(&self) -> impl Iterator<Item = &PolicyRule> {
        self.rules.iter().flat_map(|rules| rules.iter())
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Binding { namespace, name, role_ref, subjects } = &*self.binding;
        match namespace.as_str() {
            "" => write!(f, "ClusterRoleBinding {name:?}")?,
            _ => write!(f, "RoleBinding {:?}", format!("{name}/{namespace}"))?,
        }
        let Subject { kind, name, namespace } = &subjects[self.subject];
        let subject = if kind == "ServiceAccount" { format!("{name}/{namespace}") } else { name.clone() };
        write!(f, " of {:?} {:?} to {kind} {subject:?}", role_ref.kind, role_ref.name)
    }
}

/// All roles and bindings.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) cluster_roles: Parsed<Vec<PolicyRule>>,
    pub(super) roles: Parsed<Vec<PolicyRule>>,
    pub(super) cluster_bindings: Parsed<Binding>,
    pub(super) bindings: Parsed<Binding>,
}

impl Index {
    /// The rules of the role that a binding in `namespace` refers to.
    pub(super) fn role(&self, namespace: &str, role_ref: &RoleRef) -> Option<Arc<Vec<PolicyRule>>> {
        match role_ref.kind {
            RoleKind::ClusterRole => self.cluster_roles.get("", &role_ref.name).cloned(),
            RoleKind::Role if !namespace.is_empty() => self.roles.get(namespace, &role_ref.name).cloned(),
            _ => None,
        }
    }

    /// The bindings that apply to a user: the cluster's, then those of the namespace.
    pub(super) fn grants(&self, user: &User, namespace: &str) -> Vec<Grant> {
        let namespaced = self.bindings.of(namespace).filter(|_| !namespace.is_empty());
        let grant = |binding: &Arc<Binding>| {
            let subject = binding.subjects.iter().position(|subject| subject.is(user))?;
            let rules = self.role(&binding.namespace, &binding.role_ref);
            Some(Grant { binding: binding.clone(), subject, rules })
        };
        self.cluster_bindings.of("").chain(namespaced).filter_map(grant).collect()
    }
}
