//! Compile errors and their source positions. Upstream: cel-go's `common.Error`.

use skiff_apimachinery::limits;

/// One error in the source of an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Issue {
    /// The byte offset in the source.
    pub(crate) at: usize,
    pub(crate) message: String,
}

/// Errors that are reported for one expression.
pub(crate) const MAX_ISSUES: usize = 100;
/// A longer source line is not shown.
const MAX_SNIPPET_BYTES: usize = 16_384;

impl Issue {
    pub(crate) fn new(at: usize, message: impl std::fmt::Display) -> Issue {
        Issue { at, message: limits::truncated(message, limits::CAUSE_BYTES) }
    }

    pub(crate) fn undeclared(at: usize, name: &str) -> Issue {
        Issue::new(at, format_args!("undeclared reference to '{name}' (in container '')"))
    }

    /// The number of its line, and that line before and after the error.
    fn line<'a>(&self, source: &'a str) -> (usize, &'a str, &'a str) {
        let (before, after) = source.split_at_checked(self.at).unwrap_or((source, ""));
        let number = before.matches('\n').count() + 1;
        (number, before.rsplit('\n').next().unwrap_or_default(), after.split('\n').next().unwrap_or_default())
    }

    /// `line:column: message`.
    pub(crate) fn located(&self, source: &str) -> String {
        let (line, before, _) = self.line(source);
        format!("{line}:{}: {}", before.chars().count() + 1, self.message)
    }

    /// The located message above its source line, with a caret under the error.
    fn display(&self, source: &str) -> String {
        let heading = format!("ERROR: <input>:{}", self.located(source));
        let (_, before, after) = self.line(source);
        if source.is_empty() || before.len() + after.len() > MAX_SNIPPET_BYTES {
            return heading;
        }
        let dots: String = before.chars().map(|c| if c.is_ascii() { '.' } else { '\u{ff0e}' }).collect();
        let caret = if after.starts_with(|c: char| !c.is_ascii()) { '\u{ff3e}' } else { '^' };
        format!("{heading}\n | {}\n | {dots}{caret}", [before, after].concat().replace('\t', " "))
    }
}

/// The errors in source order, as many as a cause has room for.
pub(crate) fn display(mut issues: Vec<Issue>, source: &str) -> String {
    issues.sort_by_key(|issue| issue.at);
    let mut text = String::new();
    for issue in issues {
        if text.len() > limits::CAUSE_BYTES {
            break;
        }
        text += if text.is_empty() { "" } else { "\n" };
        text += &issue.display(source);
    }
    text
}
