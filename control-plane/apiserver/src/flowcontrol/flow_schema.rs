//! Matches requests against a FlowSchema, and computes their flow distinguisher.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/flowcontrol/rule.go`.

use std::sync::Arc;

use serde_json::Value;

use crate::auth::{AuthorizerAttributes, User};
use crate::object;
use crate::rbac::PolicyRule;

/// The wildcard.
const ANY: &str = "*";

/// A parsed FlowSchema.
#[derive(Debug)]
pub(super) struct FlowSchema {
    pub(super) name: String,
    pub(super) uid: String,
    /// The name of its priority level.
    pub(super) level: Arc<str>,
    /// `matchingPrecedence`: the lowest matching one wins.
    pub(super) precedence: i64,
    flows: Distinguisher,
    policies: Vec<Policy>,
}

/// `distinguisherMethod`.
#[derive(Debug)]
enum Distinguisher {
    One,
    ByUser,
    ByNamespace,
}

/// A `PolicyRulesWithSubjects`.
#[derive(Debug)]
struct Policy {
    subjects: Vec<Subject>,
    resources: Vec<Resources>,
    paths: Vec<PolicyRule>,
}

#[derive(Debug)]
enum Subject {
    /// The users with this name prefix.
    Users(String),
    User(String),
    Group(String),
}

/// A `ResourcePolicyRule`.
#[derive(Debug)]
struct Resources {
    rule: PolicyRule,
    namespaces: Vec<String>,
    of_cluster: bool,
}

fn items<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    value.get(field).and_then(Value::as_array).into_iter().flatten()
}

impl FlowSchema {
    pub(super) fn read(object: &Value) -> FlowSchema {
        let text = |path| object::text(object, path);
        FlowSchema {
            name: text("metadata.name").to_owned(),
            uid: text("metadata.uid").to_owned(),
            level: text("spec.priorityLevelConfiguration.name").into(),
            precedence: object::at(object, "spec.matchingPrecedence").and_then(Value::as_i64).unwrap_or(0),
            flows: match text("spec.distinguisherMethod.type") {
                "ByUser" => Distinguisher::ByUser,
                "ByNamespace" => Distinguisher::ByNamespace,
                _ => Distinguisher::One,
            },
            policies: items(&object["spec"], "rules").map(Policy::read).collect(),
        }
    }

    /// Whether a request matches.
    pub(super) fn matches(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        self.policies.iter().any(|policy| policy.matches(authz))
    }

    /// The flow distinguisher of a request.
    pub(super) fn flow<'a>(&self, authz: &AuthorizerAttributes<'a>) -> &'a str {
        match self.flows {
            Distinguisher::One => "",
            Distinguisher::ByUser => &authz.user.name,
            Distinguisher::ByNamespace => authz.namespace,
        }
    }
}

impl Policy {
    fn read(value: &Value) -> Policy {
        Policy {
            subjects: items(value, "subjects").filter_map(Subject::read).collect(),
            resources: items(value, "resourceRules").map(Resources::read).collect(),
            paths: items(value, "nonResourceRules").map(PolicyRule::read).collect(),
        }
    }

    fn matches(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        self.subjects.iter().any(|subject| subject.is(authz.user))
            && match authz.resource {
                "" => self.paths.iter().any(|rule| rule.allows(authz)),
                _ => self.resources.iter().any(|resources| resources.include(authz)),
            }
    }
}

impl Subject {
    fn read(value: &Value) -> Option<Subject> {
        let text = |path| object::text(value, path);
        Some(match text("kind") {
            "User" if text("user.name") == ANY => Subject::Users(String::new()),
            "Group" if text("group.name") == ANY => Subject::Users(String::new()),
            "User" => Subject::User(text("user.name").to_owned()),
            "Group" => Subject::Group(text("group.name").to_owned()),
            "ServiceAccount" => {
                let all = format!("system:serviceaccount:{}:", text("serviceAccount.namespace"));
                match text("serviceAccount.name") {
                    ANY => Subject::Users(all),
                    name => Subject::User(all + name),
                }
            }
            _ => return None,
        })
    }

    fn is(&self, user: &User) -> bool {
        match self {
            Subject::Users(beginning) => user.name.starts_with(beginning),
            Subject::User(name) => user.name == *name,
            Subject::Group(name) => user.is_in(name),
        }
    }
}

impl Resources {
    fn read(value: &Value) -> Resources {
        let namespaces = items(value, "namespaces").filter_map(Value::as_str).map(str::to_owned);
        Resources {
            rule: PolicyRule::read(value),
            namespaces: namespaces.collect(),
            of_cluster: object::flag(value, "clusterScope"),
        }
    }

    fn include(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        let is_available = match authz.namespace {
            "" => self.of_cluster,
            namespace => self.namespaces.iter().any(|known| known == ANY || known == namespace),
        };
        is_available && self.rule.allows(authz)
    }
}
