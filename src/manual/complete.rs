//! Computes completions at run time, from the clap tree.

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::tree::{self, Flags};
use crate::util::parse::{find_flag, takes_next};

/// A possible completion.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    /// What replaces the current word.
    pub(super) text: String,
    /// Its description; may be empty.
    pub(super) about: String,
}

impl Candidate {
    fn new(text: String, about: Option<&StyledStr>) -> Self {
        Self { text, about: about.map(ToString::to_string).unwrap_or_default() }
    }
}

/// The candidates for the last of the words after `skiff`, which may be empty. There are none where a file
/// name or free text is expected.
pub(super) fn candidates(typed: &[String]) -> Vec<Candidate> {
    let (typed, split) = join_values(typed);
    let Some((current, before)) = typed.split_last() else { return Vec::new() };
    let root = tree::skiff(Flags::Effective);
    let (command, only_names) = command_of(&root, before);
    if let Some((flag, typed)) = value_of(command, before, current) {
        // If the shell sees `--flag=value` as one word, the candidate replaces all of it.
        let prefix = current.strip_suffix(typed).filter(|_| !split).unwrap_or_default();
        let values = values(flag).into_iter().filter(|value| value.starts_with(typed));
        return values.map(|value| Candidate::new(format!("{prefix}{value}"), None)).collect();
    }
    let mut found = Vec::new();
    if current.starts_with('-') {
        let flag = |arg: &Arg| Some(Candidate::new(format!("--{}", arg.get_long()?), arg.get_help()));
        found.extend(command.get_arguments().filter_map(flag));
        found.push(Candidate { text: "--help".to_owned(), about: "Print help".to_owned() });
    } else if only_names {
        found.extend(command.get_subcommands().map(|sub| Candidate::new(sub.to_string(), sub.get_about())));
        found.extend(command.get_positionals().flat_map(choices).map(|text| Candidate::new(text, None)));
    }
    found.retain(|candidate| candidate.text.starts_with(current.as_str()));
    found
}

/// bash splits `--flag=value` into three words. Joins them, and returns whether the last word was split.
fn join_values(typed: &[String]) -> (Vec<String>, bool) {
    let mut joined: Vec<String> = Vec::new();
    let mut split = false;
    for word in typed {
        match joined.last_mut() {
            Some(flag) if word == "=" && flag.starts_with('-') && !flag.contains('=') => {
                flag.push('=');
                split = true;
            }
            Some(flag) if split && flag.ends_with('=') => flag.push_str(word),
            _ => {
                joined.push(word.clone());
                split = false;
            }
        }
    }
    (joined, split)
}

/// The command that the words start with, and whether all of them are command names.
fn command_of<'a>(root: &'a Command, typed: &[String]) -> (&'a Command, bool) {
    let mut command = root;
    // `skiff help etcd` completes like `skiff etcd`.
    for word in typed.strip_prefix(&["help".to_owned()]).unwrap_or(typed) {
        match command.find_subcommand(word) {
            Some(subcommand) => command = subcommand,
            None => return (command, false),
        }
    }
    (command, true)
}

/// The flag whose value is being typed, and the value so far.
fn value_of<'a>(command: &'a Command, before: &[String], current: &'a str) -> Option<(&'a Arg, &'a str)> {
    let find =
        |typed: &str| find_flag(command, typed.strip_prefix("--").or_else(|| typed.strip_prefix('-'))?);
    match current.split_once('=') {
        Some((flag, value)) => Some((find(flag)?, value)),
        None => find(before.last()?).filter(|flag| takes_next(flag)).map(|flag| (flag, current)),
    }
}

fn values(flag: &Arg) -> Vec<String> {
    if takes_next(flag) { choices(flag) } else { vec!["true".to_owned(), "false".to_owned()] }
}

/// The values that an argument accepts, if it has a fixed set.
pub(super) fn choices(arg: &Arg) -> Vec<String> {
    let values = arg.get_value_parser().possible_values().into_iter().flatten();
    values.map(|value| value.get_name().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(typed: &str) -> Vec<String> {
        let words: Vec<String> = typed.split(' ').map(str::to_owned).collect();
        candidates(&words).into_iter().map(|candidate| candidate.text).collect()
    }

    #[test]
    fn commands_are_completed_by_their_words() {
        assert_eq!(texts("cert"), ["certificate"]);
        assert_eq!(texts("help cert"), ["certificate"]);
        assert_eq!(texts("etcd util snapshot re"), ["restore"]);
        assert_eq!(texts("completion "), ["bash", "zsh", "fish"]);
        assert_eq!(texts("token de"), ["delete"]);
        assert!(texts("").contains(&"server".to_owned()));
    }

    #[test]
    fn flags_are_those_of_the_command() {
        assert_eq!(texts("etcd --heartb"), ["--heartbeat-interval"]);
        assert_eq!(texts("server --heartb"), [""; 0]);
        assert_eq!(texts("token create --tt"), ["--ttl"]);
        // Flags without an effect are not offered.
        assert_eq!(texts("server --vmod"), [""; 0]);
        assert_eq!(texts("agent --server x --node-n"), ["--node-name"]);
    }

    #[test]
    fn values_are_completed_where_they_are_known() {
        assert_eq!(texts("certificate check -o ya"), ["yaml"]);
        assert_eq!(texts("certificate check --output=ya"), ["--output=yaml"]);
        assert_eq!(texts("certificate check --output = ya"), ["yaml"], "as bash splits it");
        assert_eq!(texts("certificate check --output ="), ["text", "table", "json", "yaml"]);
        assert_eq!(texts("etcd --pre-vote=f"), ["--pre-vote=false"]);
        // A value is not a command, and file names are left to the shell.
        assert_eq!(texts("etcd --name ut"), [""; 0]);
        assert_eq!(texts("etcd --data-dir "), [""; 0]);
        assert_eq!(texts("etcd --data-dir x ut"), [""; 0]);
    }
}
