//! The audit policy: which requests are logged, and at which level.
//!
//! Upstream: `k8s.io/apiserver/pkg/audit/policy`.

use serde::Deserialize;
use skiff_schema::decode::{Document, Syntax};

use crate::auth::AuthorizerAttributes;

/// The audit level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum Level {
    /// No event.
    #[default]
    None,
    /// Request metadata only.
    Metadata,
    /// Metadata and the request body.
    Request,
    /// Metadata, and the request and response bodies.
    RequestResponse,
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Level::None => "None",
            Level::Metadata => "Metadata",
            Level::Request => "Request",
            Level::RequestResponse => "RequestResponse",
        }
    }
}

/// The audit stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Stage {
    /// The request was received and not yet handled.
    RequestReceived,
    /// The headers of a long-running response were sent.
    ResponseStarted,
    /// The response is complete.
    ResponseComplete,
    /// The handler panicked.
    Panic,
}

impl Stage {
    pub(super) fn name(self) -> &'static str {
        match self {
            Stage::RequestReceived => "RequestReceived",
            Stage::ResponseStarted => "ResponseStarted",
            Stage::ResponseComplete => "ResponseComplete",
            Stage::Panic => "Panic",
        }
    }
}

/// The rules; the first match wins.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Policy {
    kind: String,
    omit_stages: Vec<Stage>,
    omit_managed_fields: bool,
    rules: Vec<Rule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Rule {
    level: Level,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<Resources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Resources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// The audit settings for one request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RequestAuditConfig {
    pub(super) level: Level,
    pub(super) omit_stages: Vec<Stage>,
    pub(super) omit_managed_fields: bool,
}

impl Policy {
    /// Parses a policy file.
    ///
    /// # Errors
    /// The policy is invalid.
    pub(super) fn read(text: &[u8]) -> Result<Policy, String> {
        let document = Document::parse(text, Syntax::Yaml).map_err(|error| error.to_string())?;
        let policy: Policy =
            serde_json::from_value(document.into_value()).map_err(|error| error.to_string())?;
        match policy.kind.as_str() {
            "Policy" if !policy.rules.is_empty() => Ok(policy),
            "Policy" => Err("the policy has no rules".to_owned()),
            other => Err(format!("invalid audit policy kind {other:?}; it must be \"Policy\"")),
        }
    }

    pub(super) fn wanted(&self, authz: &AuthorizerAttributes<'_>) -> RequestAuditConfig {
        let Some(rule) = self.rules.iter().find(|rule| rule.fits(authz)) else {
            return RequestAuditConfig::default();
        };
        RequestAuditConfig {
            level: rule.level,
            omit_stages: self.omit_stages.iter().chain(&rule.omit_stages).copied().collect(),
            omit_managed_fields: rule.omit_managed_fields.unwrap_or(self.omit_managed_fields),
        }
    }
}

/// Whether a list contains a value; an empty list matches all.
fn has(list: &[String], wanted: &str) -> bool {
    list.is_empty() || list.iter().any(|known| known == wanted)
}

impl Rule {
    fn fits(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        let user = authz.user;
        let is_group = |group: &String| user.is_in(group);
        let of_resources = !self.resources.is_empty() || !self.namespaces.is_empty();
        let is_resource = !authz.resource.is_empty();
        has(&self.users, &user.name)
            && (self.user_groups.is_empty() || self.user_groups.iter().any(is_group))
            && has(&self.verbs, authz.verb)
            && match (of_resources, self.paths.is_empty()) {
                (true, _) => {
                    is_resource
                        && has(&self.namespaces, authz.namespace)
                        && (self.resources.is_empty() || self.resources.iter().any(|all| all.have(authz)))
                }
                (false, false) => !is_resource && self.paths.iter().any(|path| fits(path, authz.path)),
                (false, true) => true,
            }
    }
}

impl Resources {
    fn have(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        let AuthorizerAttributes { resource, subresource, .. } = *authz;
        let is_meant = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || pattern == resource && subresource.is_empty(),
            Some((of, below)) => (of == "*" || of == resource) && (below == "*" || below == subresource),
        };
        self.group == authz.group
            && (self.resources.is_empty()
                || self.resources.iter().any(is_meant) && has(&self.resource_names, authz.name))
    }
}

fn fits(pattern: &str, path: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == path, |beginning| path.starts_with(beginning))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::User;

    const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
omitManagedFields: true
rules:
- level: None
  users: [system:kube-proxy]
  verbs: [watch]
  resources: [{group: '', resources: [endpoints, services]}]
- level: None
  nonResourceURLs: ['/healthz*', /version]
- level: Request
  resources: [{group: '', resources: [configmaps], resourceNames: [a]}]
  namespaces: [kube-system]
  omitStages: [ResponseStarted]
  omitManagedFields: false
- level: Metadata
  resources: [{group: '', resources: [secrets, pods/log, '*/status']}]
- level: RequestResponse
  resources: [{group: apps}]
- level: Metadata
  userGroups: [devs]
";

    fn level(policy: &Policy, user: &str, words: &str) -> Level {
        let user = User { name: user.to_owned(), groups: vec![user.to_owned()], ..User::default() };
        let [verb, group, resource, subresource, namespace, name, path] =
            words.split(' ').map(|word| word.trim_matches('-')).collect::<Vec<_>>()[..]
        else {
            panic!("{words}")
        };
        let authz = AuthorizerAttributes {
            group,
            resource,
            subresource,
            namespace,
            name,
            path,
            ..AuthorizerAttributes::of(&user, verb)
        };
        policy.wanted(&authz).level
    }

    #[test]
    fn the_first_rule_that_fits_counts() {
        let policy = Policy::read(POLICY.as_bytes()).unwrap();
        let level = |user: &str, words: &str| level(&policy, user, words);
        for (user, words, wanted) in [
            ("system:kube-proxy", "watch - services - - - -", Level::None),
            ("x", "get - - - - - /healthz/ping", Level::None),
            ("x", "get - - - - - /versions", Level::None),
            ("x", "get - configmaps - kube-system a -", Level::Request),
            ("x", "get - configmaps - kube-system b -", Level::None),
            ("x", "get - configmaps - default a -", Level::None),
            ("x", "get - secrets - a b -", Level::Metadata),
            ("x", "get - pods - a b -", Level::None),
            ("x", "get - pods log a b -", Level::Metadata),
            ("x", "update - pods status a b -", Level::Metadata),
            ("x", "update apps deployments scale a b -", Level::RequestResponse),
            ("devs", "get - pods - a b -", Level::Metadata),
        ] {
            assert_eq!(level(user, words), wanted, "{user} {words}");
        }
    }

    #[test]
    fn what_is_no_policy_is_refused() {
        for (text, why) in [
            ("kind: Pod\nrules: [{level: None}]", "invalid audit policy kind \"Pod\""),
            ("kind: Policy", "no rules"),
            ("kind: Policy\nrules: [{level: All}]", "All"),
            ("[", ""),
        ] {
            let problem = Policy::read(text.as_bytes()).unwrap_err();
            assert!(problem.contains(why), "{problem}");
        }
    }
}
