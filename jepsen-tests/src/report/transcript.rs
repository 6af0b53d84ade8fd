//! The page of a run whose history is a list of commands.

use super::page::{escape, head};

/// The page, with `text` as it is.
pub fn transcript(title: &str, passed: bool, text: &str) -> String {
    let (class, verdict) = if passed { ("well", "Passed") } else { ("wrong", "Failed") };
    let head = head(class, verdict, &escape(title));
    format!("{head}<pre style=\"white-space: pre-wrap\">{}</pre></body></html>\n", escape(text))
}
