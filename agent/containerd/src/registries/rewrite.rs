//! The `rewrite` rules of a mirror. K3s: the resolver in its fork of containerd.

use regex::{Regex, RegexBuilder};

use super::endpoint::is_path;

/// The rules of one file.
pub(super) const MAX_RULES: usize = 256;
/// The size of a compiled pattern.
const MAX_COMPILED: usize = 256 << 10;

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pattern: Regex,
    replacement: String,
}

impl PartialEq for Rule {
    fn eq(&self, other: &Rule) -> bool {
        self.pattern.as_str() == other.pattern.as_str() && self.replacement == other.replacement
    }
}

impl Rule {
    pub(super) fn new(pattern: &str, replacement: String) -> Option<Rule> {
        // As in Go, and a hundredth of the size of the Unicode class.
        let pattern = pattern.replace(r"\w", "[[:word:]]");
        Some(Rule {
            pattern: RegexBuilder::new(&pattern).size_limit(MAX_COMPILED).build().ok()?,
            replacement,
        })
    }
}

/// The result of the first rule that changes the repository's name.
pub(super) fn apply(rules: &[Rule], name: &str) -> String {
    let mut results = rules.iter().map(|rule| rule.pattern.replace_all(name, rule.replacement.as_str()));
    results.find(|new| new != name).map_or_else(|| name.to_owned(), |new| new.trim_matches('/').to_owned())
}

/// The prefix, if the rules do nothing but put one before every name: containerd can do that by itself.
pub(super) fn as_prefix(rules: &[Rule]) -> Option<&str> {
    let [Rule { pattern, replacement }] = rules else { return None };
    let matches_all = ["(.*)", "(.+)"].contains(&pattern.as_str().replace(['^', '$'], "").as_str());
    let prefix =
        replacement.strip_suffix("/$1").or_else(|| replacement.strip_suffix("/${1}"))?.trim_matches('/');
    (matches_all && !prefix.is_empty() && is_path(prefix)).then_some(prefix)
}
