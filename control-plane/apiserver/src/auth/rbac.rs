//! Matches a request against an RBAC PolicyRule.
//!
//! Upstream: `RuleAllows` in `plugin/pkg/auth/authorizer/rbac`.

use super::Question;
use crate::rbac::{ANY, Rule, matches_path, matches_resource};

impl Rule {
    /// Whether it allows what is asked.
    #[must_use]
    pub fn allows(&self, question: &Question<'_>) -> bool {
        if !has(&self.verbs, question.verb) {
            return false;
        }
        if !question.is_resource_request() {
            return self.paths.iter().any(|path| matches_path(path, question.path));
        }
        has(&self.groups, question.group)
            && self
                .resources
                .iter()
                .any(|allowed| matches_resource(allowed, question.resource, question.subresource))
            && (self.names.is_empty() || self.names.iter().any(|name| name == question.name))
    }
}

fn has(allowed: &[String], wanted: &str) -> bool {
    allowed.iter().any(|allowed| allowed == ANY || allowed == wanted)
}
