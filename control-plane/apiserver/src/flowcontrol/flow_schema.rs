//! A flow schema in the form in which requests are asked for it: which are its own, and which of them are
//! one flow.

use std::sync::Arc;

use serde_json::Value;

use crate::auth::{Question, User};
use crate::object;
use crate::rbac::Rule;

/// Everything of a kind.
const ANY: &str = "*";

/// A flow schema.
#[derive(Debug)]
pub(super) struct Schema {
    pub(super) name: String,
    pub(super) uid: String,
    /// The name of its priority level.
    pub(super) level: Arc<str>,
    /// The lowest one that fits a request counts.
    pub(super) precedence: i64,
    flows: Flows,
    policies: Vec<Policy>,
}

/// What tells its flows apart.
#[derive(Debug)]
enum Flows {
    One,
    ByUser,
    ByNamespace,
}

/// Whose requests, and which of them.
#[derive(Debug)]
struct Policy {
    subjects: Vec<Subject>,
    resources: Vec<Resources>,
    paths: Vec<Rule>,
}

#[derive(Debug)]
enum Subject {
    /// Those whose names begin so.
    Users(String),
    User(String),
    Group(String),
}

/// Requests for objects in some namespaces, or in none.
#[derive(Debug)]
struct Resources {
    rule: Rule,
    namespaces: Vec<String>,
    of_cluster: bool,
}

fn items<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    value.get(field).and_then(Value::as_array).into_iter().flatten()
}

impl Schema {
    pub(super) fn read(object: &Value) -> Schema {
        let text = |path| object::text(object, path);
        Schema {
            name: text("metadata.name").to_owned(),
            uid: text("metadata.uid").to_owned(),
            level: text("spec.priorityLevelConfiguration.name").into(),
            precedence: object::at(object, "spec.matchingPrecedence").and_then(Value::as_i64).unwrap_or(0),
            flows: match text("spec.distinguisherMethod.type") {
                "ByUser" => Flows::ByUser,
                "ByNamespace" => Flows::ByNamespace,
                _ => Flows::One,
            },
            policies: items(&object["spec"], "rules").map(Policy::read).collect(),
        }
    }

    /// Whether a request is one of its own.
    pub(super) fn matches(&self, question: &Question<'_>) -> bool {
        self.policies.iter().any(|policy| policy.matches(question))
    }

    /// What a request has in common with the others of its flow.
    pub(super) fn flow<'a>(&self, question: &Question<'a>) -> &'a str {
        match self.flows {
            Flows::One => "",
            Flows::ByUser => &question.user.name,
            Flows::ByNamespace => question.namespace,
        }
    }
}

impl Policy {
    fn read(value: &Value) -> Policy {
        Policy {
            subjects: items(value, "subjects").filter_map(Subject::read).collect(),
            resources: items(value, "resourceRules").map(Resources::read).collect(),
            paths: items(value, "nonResourceRules").map(Rule::read).collect(),
        }
    }

    fn matches(&self, question: &Question<'_>) -> bool {
        self.subjects.iter().any(|subject| subject.is(question.user))
            && match question.resource {
                "" => self.paths.iter().any(|rule| rule.allows(question)),
                _ => self.resources.iter().any(|resources| resources.include(question)),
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
            rule: Rule::read(value),
            namespaces: namespaces.collect(),
            of_cluster: object::flag(value, "clusterScope"),
        }
    }

    fn include(&self, question: &Question<'_>) -> bool {
        let is_there = match question.namespace {
            "" => self.of_cluster,
            namespace => self.namespaces.iter().any(|known| known == ANY || known == namespace),
        };
        is_there && self.rule.allows(question)
    }
}
