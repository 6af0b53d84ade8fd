//! Parses command lines with clap, accepting the spellings of Go's `flag` package too: `-name` for
//! `--name`, `--switch=false`, values that start with a dash, and repeated flags (the last one wins).

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command, FromArgMatches};

use super::Exit;
use crate::cli::{nearest, value};

const HELP_TEMPLATE: &str = "{about}\n\nUsage:\n  {usage}{after-help}\n\n{all-args}";

/// Whether a word asks for help where a subcommand is expected.
pub(crate) fn is_help(word: &str) -> bool {
    matches!(word, "help" | "--help" | "-help" | "-h")
}

/// Whether a flag takes the next argument as its value. A switch never does.
pub(crate) fn takes_next(arg: &Arg) -> bool {
    arg.get_action().takes_values() && !arg.is_require_equals_set()
}

/// The flag with this long name, short name or alias.
pub(crate) fn find_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| {
        arg.get_long() == Some(name)
            || arg.get_short().is_some_and(|short| name.chars().eq([short]))
            || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    })
}

/// Value parser for an integer that must not be negative.
pub(crate) fn count<T: TryFrom<i64>>(text: &str) -> Result<T, String> {
    let number = value::int(text)?;
    if number < 0 {
        return Err("must not be negative".to_owned());
    }
    T::try_from(number).map_err(|_| "too large".to_owned())
}

/// `None` for an empty value, which means that the flag is not set.
pub(crate) fn non_empty(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|text| !text.is_empty())
}

/// "; did you mean ...?" if a word is close to one of `names`.
pub(crate) fn suggestion<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> String {
    nearest(word, names).map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}

/// The text of `--help`.
pub(crate) fn help(command: Command) -> String {
    configure(command).render_help().to_string()
}

/// Parses the arguments that follow the name of `command`.
pub(crate) fn parse<T: FromArgMatches>(command: Command, arguments: &[String]) -> Result<T, Exit> {
    let command = configure(command).no_binary_name(true);
    let arguments = normalize(&command, arguments)?;
    let matches = command.try_get_matches_from(arguments).map_err(exit)?;
    T::from_arg_matches(&matches).map_err(exit)
}

fn configure(command: Command) -> Command {
    command
        .help_template(HELP_TEMPLATE)
        .next_line_help(true)
        .args_override_self(true)
        .disable_help_subcommand(true)
        .mut_args(|arg| match arg.get_action() {
            ArgAction::SetTrue => switch(arg).value_parser(value::bool),
            _ => arg,
        })
        .mut_subcommands(configure)
}

/// Makes a flag accept `--flag` and `--flag=BOOL`.
fn switch(arg: Arg) -> Arg {
    arg.action(ArgAction::Set)
        .value_name("BOOL")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .default_value("false")
        .hide_default_value(true)
}

/// Rewrites arguments as subcommands, then `--name=value` flags, then `--help` or the positional arguments.
fn normalize(root: &Command, arguments: &[String]) -> Result<Vec<String>, Exit> {
    let mut rest = arguments.iter();
    let (mut command, mut line, mut wants_help) = (root, Vec::new(), false);
    while command.has_subcommands() {
        let group_help = || help(command.clone());
        match rest.next() {
            Some(word) if is_help(word) => wants_help = true,
            Some(word) => match command.find_subcommand(word) {
                Some(subcommand) => {
                    command = subcommand;
                    line.push(word.clone());
                }
                None if !line.is_empty() && arguments.iter().any(|word| is_help(word)) => {
                    return Err(Exit::Help(group_help()));
                }
                None => return Err(unknown_command(command, &line, word)),
            },
            None if wants_help => return Err(Exit::Help(group_help())),
            None => return Err(Exit::Usage(format!("missing command\n\n{}", group_help()))),
        }
    }
    let mut positionals = vec!["--".to_owned()];
    while let Some(argument) = rest.next() {
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else {
            positionals.push(argument.clone());
            continue;
        };
        if body == "-" {
            positionals.extend(rest.by_ref().cloned());
            break;
        }
        let body = body.strip_prefix('-').unwrap_or(body);
        let (name, inline) = body.split_once('=').map_or((body, None), |(name, text)| (name, Some(text)));
        if matches!(name, "help" | "h") {
            wants_help = true;
            continue;
        }
        let flag = find_flag(command, name).ok_or_else(|| unknown_flag(command, name))?;
        let long = flag.get_long().unwrap_or(name);
        line.push(match inline {
            Some(text) => format!("--{long}={text}"),
            None if !takes_next(flag) => format!("--{long}"),
            None => match rest.next() {
                Some(text) => format!("--{long}={text}"),
                None => return Err(Exit::Usage(format!("flag --{name} needs a value"))),
            },
        });
    }
    line.extend(if wants_help { vec!["--help".to_owned()] } else { positionals });
    Ok(line)
}

fn unknown_command(command: &Command, path: &[String], word: &str) -> Exit {
    if word.starts_with('-') {
        return Exit::Usage(format!("flag {word} must follow the name of the command"));
    }
    let prefix: String = path.iter().map(|name| format!("{name} ")).collect();
    let meant = nearest(word, command.get_subcommands().map(Command::get_name));
    let hint = meant.map(|name| format!("; did you mean \"{prefix}{name}\"?")).unwrap_or_default();
    Exit::Usage(format!("unknown command {:?}{hint}", prefix + word))
}

fn unknown_flag(command: &Command, name: &str) -> Exit {
    let meant = nearest(name, command.get_arguments().filter_map(Arg::get_long));
    let hint = meant.map(|name| format!("; did you mean --{name}?")).unwrap_or_default();
    Exit::Usage(format!("unknown flag --{name}{hint}"))
}

/// Converts clap's error to one line, in the form that all commands use.
fn exit(error: clap::Error) -> Exit {
    let text = error.to_string();
    if error.kind() == ErrorKind::DisplayHelp {
        return Exit::Help(text);
    }
    let first = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    let message = first.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    Exit::Usage(match error.get(ContextKind::SuggestedValue) {
        Some(ContextValue::String(meant)) => format!("{message}; did you mean {meant}?"),
        _ => message,
    })
}
