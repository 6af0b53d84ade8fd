//! One clap tree of all commands. Commands with Go-style flags are generated from their flag tables and
//! their `--help` text; the others contribute the `Command` that parses them.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command};

use crate::cli::flag::{Effect, Flag, Kind, Table};
use crate::cli::{agent, help, history, kine, server, snapshots, status, table, upkeep};
use crate::{bench, check_config, datastore, tools, util};

/// Which flags the tree contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flags {
    /// All of them, for manual pages.
    All,
    /// Only those that have an effect, for completion.
    Effective,
}

/// The command `skiff`.
pub(super) fn skiff(flags: Flags) -> Command {
    let go_style = |table: &'static Table, page: String, subcommands: Vec<Command>| {
        with_usage_words(from_table(table, &page, flags).subcommands(subcommands), table.command)
    };
    let rotate_ca = go_style(&upkeep::ROTATE_CA, help::rotate_ca(), vec![]);
    let (bench, benchmarks) = bench::commands();
    let external = |tool: &tools::Tool| from_help(tool.name, &tool.help(), None).arg(any_arguments());
    let root = from_help("skiff", help::SKIFF, None)
        .disable_help_subcommand(true)
        .subcommands([
            go_style(&server::SERVER, help::server(), vec![]),
            go_style(&agent::AGENT, help::agent(), vec![]),
            go_style(&status::STATUS, help::status(), vec![]),
            go_style(&upkeep::NODE, help::node(), vec![]),
            go_style(&upkeep::TOKEN, help::token(), vec![]),
            go_style(&upkeep::CERTIFICATE, help::certificate(), vec![rotate_ca]),
            go_style(&snapshots::ETCD_SNAPSHOT, help::etcd_snapshot(), vec![]),
            go_style(&history::HISTORY, help::history(), vec![]),
            go_style(&upkeep::SECRETS_ENCRYPT, help::secrets_encrypt(), vec![]),
            check_config::command(),
            crate::takeover::command(),
            crate::cluster::command(),
            Command::new("datastore").about("Migrate a datastore").subcommand(datastore::command()),
            go_style(&table::ETCD, help::etcd(), vec![util::etcdutl::command()]),
        ])
        .subcommands(tools::TOOLS.iter().map(external))
        .subcommands([
            go_style(&kine::KINE, help::kine(), vec![]),
            with_usage_words(bench.subcommands(benchmarks), "skiff bench"),
            super::completion_command(),
            super::man_command(),
        ]);
    let topics: Vec<Command> = root.get_subcommands().map(name_and_about).collect();
    root.subcommand(Command::new("help").about("Show the help of a command").subcommands(topics))
}

/// A copy without flags and subcommands.
fn name_and_about(command: &Command) -> Command {
    Command::new(command.get_name().to_owned()).about(command.get_about().cloned().unwrap_or_default())
}

/// A copy with only `depth` levels of subcommands.
pub(super) fn truncate(command: &Command, depth: usize) -> Command {
    let subcommands = command.get_subcommands().filter(|_| depth > 0).map(|sub| truncate(sub, depth - 1));
    name_and_about(command)
        .disable_help_subcommand(true)
        .args(command.get_arguments())
        .subcommands(subcommands)
}

/// A command without flags, described by its `--help` text up to the heading of its first flags.
fn from_help(name: &'static str, page: &str, first_heading: Option<&str>) -> Command {
    let text =
        first_heading.and_then(|heading| page.split(&format!("\n{heading}:\n")).next()).unwrap_or(page);
    let (usage, paragraphs): (Vec<&str>, Vec<&str>) =
        text.trim_end().split("\n\n").partition(|part| part.starts_with("Usage:\n"));
    let first = paragraphs.first().map(|text| text.replace('\n', " ")).unwrap_or_default();
    let summary = first.split(". ").next().unwrap_or_default().trim_end_matches('.').to_owned();
    Command::new(name)
        .about(summary)
        .long_about(paragraphs.join("\n\n"))
        .override_usage(usage.join("\n").replace("Usage:\n", ""))
}

fn from_table(table: &'static Table, page: &str, which: Flags) -> Command {
    let groups = help::grouped(table);
    let name = table.command.rsplit(' ').next().unwrap_or(table.command);
    let command = from_help(name, page, groups.first().map(|(group, _)| group.title()));
    let flags = groups.into_iter().flat_map(|(_, flags)| flags);
    let flags = flags.filter(|flag| which == Flags::All || flag.effect == Effect::Applies);
    command.args(flags.map(|flag| to_arg(table, flag)))
}

fn to_arg(table: &Table, flag: &'static Flag) -> Arg {
    let mut arg = Arg::new(flag.name)
        .long(flag.name)
        .help(help::sentence(flag))
        .help_heading(flag.group.title())
        .env(table.env_name(flag.name))
        .hide_env_values(true);
    for alias in flag.aliases {
        arg = match alias.parse::<char>() {
            Ok(letter) => arg.short(letter),
            Err(_) => arg.alias(alias),
        };
    }
    match flag.kind {
        Kind::Bool => arg.action(ArgAction::SetTrue),
        // The help text already lists the choices.
        Kind::Choice(words) => arg
            .value_name(flag.kind.placeholder())
            .value_parser(PossibleValuesParser::new(words.iter().filter(|word| !word.is_empty())))
            .hide_possible_values(true),
        kind => arg.value_name(kind.placeholder()),
    }
}

/// Adds a subcommand, with the flags of `command`, for each word that its usage names after `path`:
/// `create` for `skiff token create [id.secret]  Create a token.`
fn with_usage_words(mut command: Command, path: &str) -> Command {
    let texts = [command.get_overridden_usage(), command.get_long_about()];
    let text: String = texts.into_iter().flatten().map(|text| format!("{text}\n")).collect();
    for line in text.lines().filter_map(|line| line.trim_start().strip_prefix(path)?.strip_prefix(' ')) {
        let (usage, about) = line.split_once("  ").unwrap_or((line, ""));
        let word = usage.split(' ').next().unwrap_or_default();
        let is_name = word.starts_with(|c: char| c.is_ascii_lowercase())
            && word.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        if is_name && command.find_subcommand(word).is_none() {
            let subcommand = Command::new(word.to_owned()).about(about.trim().to_owned());
            let subcommand = subcommand.args(command.get_arguments()).arg(any_arguments());
            command = command.subcommand(subcommand);
        }
    }
    command
}

/// Positional arguments of any kind; shells complete them as file names.
fn any_arguments() -> Arg {
    Arg::new("ARGUMENTS").num_args(0..).hide(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_valid() {
        skiff(Flags::All).debug_assert();
        truncate(&skiff(Flags::Effective), 2).debug_assert();
    }

    #[test]
    fn every_command_is_described() {
        let root = skiff(Flags::All);
        for (name, _) in crate::COMMANDS {
            let command = root.find_subcommand(name).unwrap_or_else(|| panic!("{name} is not in the tree"));
            assert!(help::SKIFF.contains(&format!("skiff {name}")), "skiff --help does not list {name}");
            assert!(command.get_about().is_some_and(|about| !about.to_string().is_empty()), "{name}");
            let description = command.get_long_about().map(ToString::to_string).unwrap_or_default();
            assert!(!description.contains("  --data-dir "), "{name}");
        }
    }

    #[test]
    fn subcommands_are_found_in_the_usage() {
        let root = skiff(Flags::Effective);
        let below = |path: &str| {
            let command = path.split_whitespace().fold(&root, |at, word| at.find_subcommand(word).unwrap());
            command.get_subcommands().map(Command::get_name).collect::<Vec<_>>()
        };
        assert_eq!(below("token"), ["create", "list", "delete", "generate", "rotate"]);
        assert!(below("certificate").contains(&"check"));
        assert_eq!(below("etcd-snapshot")[..3], ["save", "ls", "delete"]);
        assert_eq!(below("history"), ["restore"]);
        assert_eq!(below("etcd"), ["util"]);
        assert_eq!(below("etcd util snapshot"), ["status", "restore", "export"]);
        for name in ["kubectl", "crictl", "ctr"] {
            assert!(below("").contains(&name), "{name}");
        }
        for (workload, _) in skiff_benches::Workload::ALL {
            assert!(below("bench").contains(&workload), "{workload}");
        }
    }
}
