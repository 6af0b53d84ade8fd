//! Matches a request against an RBAC PolicyRule.
//!
//! Upstream: `RuleAllows` in `plugin/pkg/auth/authorizer/rbac`.

use super::AuthorizerAttributes;
use crate::rbac::{ANY, PolicyRule, matches_path, matches_resource};

impl PolicyRule {
    /// Whether the rule allows a request.
    #[must_use]
    pub fn allows(&self, authz: &AuthorizerAttributes<'_>) -> bool {
        if !has(&self.verbs, authz.verb) {
            return false;
        }
        if !authz.is_resource_request() {
            return self.paths.iter().any(|path| matches_path(path, authz.path));
        }
        has(&self.groups, authz.group)
            && self
                .resources
                .iter()
                .any(|allowed| matches_resource(allowed, authz.resource, authz.subresource))
            && (self.names.is_empty() || self.names.iter().any(|name| name == authz.name))
    }
}

fn has(allowed: &[String], wanted: &str) -> bool {
    allowed.iter().any(|allowed| allowed == ANY || allowed == wanted)
}
