//! All commands in one form, whichever table their flags stand in.

use crate::cli::flag::{Effect, Kind, Table};
use crate::cli::{agent, help, kine, server, snapshots, table, upkeep};
use crate::util::arguments::Flag;
use crate::util::command::COMMANDS as TOOLS;
use crate::{bench, check_config, datastore, tools, util};

/// The heading of the flags of tools.
const FLAGS: &str = "Flags";

/// A command.
pub(super) struct Command {
    /// As one types it: `skiff etcd util status`.
    pub(super) name: String,
    /// What its `--help` says before the flags.
    pub(super) about: String,
    pub(super) flags: Vec<Described>,
}

/// A flag.
pub(super) struct Described {
    /// What it stands under.
    pub(super) heading: &'static str,
    /// Its name, then others; without dashes.
    pub(super) names: Vec<&'static str>,
    pub(super) kind: Kind,
    /// What it does.
    pub(super) text: String,
    /// Its environment variable.
    pub(super) variable: Option<String>,
    /// It does something, and is not only accepted or refused.
    pub(super) applies: bool,
}

impl Command {
    fn new(name: &str, page: &str, flags: Vec<Described>) -> Command {
        let about = match flags.first() {
            Some(first) => page.split(&format!("\n{}:\n", first.heading)).next().unwrap_or_default(),
            None => page,
        };
        Command { name: name.to_owned(), about: about.trim_end().to_owned(), flags }
    }

    fn from_table(table: &'static Table, page: &str) -> Command {
        let described = |(group, flags): (crate::cli::flag::Group, Vec<&'static crate::cli::flag::Flag>)| {
            flags.into_iter().map(move |flag| Described {
                heading: group.title(),
                names: std::iter::once(flag.name).chain(flag.aliases.iter().copied()).collect(),
                kind: flag.kind,
                text: help::sentence(flag),
                variable: Some(table.env_name(flag.name)),
                applies: flag.effect == Effect::Applies,
            })
        };
        Command::new(table.command, page, help::grouped(table).into_iter().flat_map(described).collect())
    }

    fn from_tool(name: &str, flags: &[&'static Flag], page: &str) -> Command {
        let described = |flag: &&'static Flag| Described {
            heading: FLAGS,
            names: std::iter::once(flag.name).chain(flag.short).collect(),
            kind: flag.kind,
            text: util::help::sentence(flag),
            variable: None,
            applies: true,
        };
        Command::new(name, page, flags.iter().map(described).collect())
    }

    /// What its manual page is called: `skiff-etcd-util-status`.
    pub(super) fn page_name(&self) -> String {
        self.name.replace(' ', "-")
    }

    /// What it does: the first sentence, without its full stop.
    pub(super) fn summary(&self) -> String {
        let first = self.about.split("\n\n").next().unwrap_or_default().replace('\n', " ");
        let sentence = first.split_once(". ").map_or(first.as_str(), |(sentence, _)| sentence);
        sentence.trim_end_matches('.').to_owned()
    }
}

/// The words that may follow the words of a command, with what they do: the commands
/// below it, and what the lines of its usage name.
pub(super) fn words(commands: &[Command], name: &str) -> Vec<(String, String)> {
    let mut words: Vec<(String, String)> = Vec::new();
    let mut add = |word: &str, about: &str| {
        let is_word = word.starts_with(|c: char| c.is_ascii_lowercase())
            && word.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        if is_word && !words.iter().any(|(known, _)| known == word) {
            words.push((word.to_owned(), about.to_owned()));
        }
    };
    for command in commands {
        match behind(&command.name, name).map(|rest| rest.split_once(' ').unwrap_or((rest, ""))) {
            Some((word, "")) => add(word, &command.summary()),
            Some((group, _)) => add(group, "More than one command."),
            None => {}
        }
    }
    let about = commands.iter().find(|command| command.name == name).map_or("", |command| &command.about);
    for usage in about.lines().filter_map(|line| behind(line.trim_start(), name)) {
        let (usage, about) = usage.split_once("  ").unwrap_or((usage, ""));
        add(usage.split(' ').next().unwrap_or_default(), about.trim());
    }
    words
}

/// What follows a command's words in a text.
fn behind<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.strip_prefix(name).and_then(|rest| rest.strip_prefix(' '))
}

/// All commands; each comes after the one it is below.
pub(super) fn commands() -> Vec<Command> {
    let mut commands = vec![
        Command::from_tool("skiff", &[], help::SKIFF),
        Command::from_table(&server::SERVER, &help::server()),
        Command::from_table(&agent::AGENT, &help::agent()),
        Command::from_table(&upkeep::NODE, &help::node()),
        Command::from_table(&upkeep::TOKEN, &help::token()),
        Command::from_table(&upkeep::CERTIFICATE, &help::certificate()),
        Command::from_table(&upkeep::ROTATE_CA, &help::rotate_ca()),
        Command::from_table(&snapshots::ETCD_SNAPSHOT, &help::etcd_snapshot()),
        Command::from_table(&upkeep::SECRETS_ENCRYPT, &help::secrets_encrypt()),
        Command::from_tool("skiff check-config", check_config::FLAGS, &check_config::help()),
        Command::from_tool("skiff datastore migrate", datastore::FLAGS, &datastore::help()),
        Command::from_table(&table::ETCD, &help::etcd()),
        Command::from_tool("skiff etcd util", &[], &util::help::overview(None)),
    ];
    commands.extend(TOOLS.iter().map(|tool| {
        Command::from_tool(&format!("skiff etcd util {}", tool.name), tool.flags, &util::help::page(tool))
    }));
    let passed_through =
        |tool: &tools::Tool| Command::from_tool(&format!("skiff {}", tool.name), &[], &tool.help());
    commands.extend(tools::TOOLS.iter().map(passed_through));
    commands.extend([
        Command::from_table(&kine::KINE, &help::kine()),
        Command::from_tool("skiff bench", bench::FLAGS, &bench::help()),
        Command::from_tool("skiff bench compare", bench::compare::FLAGS, &bench::compare::help()),
        Command::from_tool("skiff bench cluster", bench::cluster::FLAGS, &bench::cluster::help()),
        Command::from_tool("skiff completion", super::COMPLETION_FLAGS, &super::completion_help()),
        Command::from_tool("skiff man", &[], &super::man_help()),
    ]);
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_described_with_its_flags() {
        let commands = commands();
        for (name, _) in crate::COMMANDS {
            let whole = format!("skiff {name}");
            let found = commands.iter().find(|command| command.name.starts_with(&whole));
            let command = found.unwrap_or_else(|| panic!("{whole} is not described"));
            assert!(help::SKIFF.contains(&whole), "skiff --help does not name {whole}");
            assert!(!command.summary().is_empty() && !command.about.contains("  --data-dir "), "{whole}");
        }
    }

    #[test]
    fn words_are_found_in_the_usage() {
        let commands = commands();
        let words = |name: &str| words(&commands, name).into_iter().map(|(word, _)| word).collect::<Vec<_>>();
        assert_eq!(words("skiff token"), ["create", "list", "delete", "generate", "rotate"]);
        assert!(words("skiff certificate").contains(&"check".to_owned()));
        assert_eq!(words("skiff etcd-snapshot")[..3], ["save", "ls", "delete"]);
        assert_eq!(words("skiff etcd"), ["util"]);
        assert_eq!(words("skiff etcd util snapshot"), ["status", "restore", "export"]);
        assert_eq!(words("skiff completion"), ["bash", "zsh", "fish"]);
        for name in crate::COMMANDS.map(|(name, _)| name).into_iter().chain(["kubectl", "crictl", "ctr"]) {
            assert!(words("skiff").contains(&name.to_owned()), "{name}");
        }
    }
}
