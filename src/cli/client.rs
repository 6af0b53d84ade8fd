//! The command line of the commands that act on a server and exit.

use std::process::ExitCode;

use super::flag::Table;
use super::{Reader, Request, Settings, k3s};
use crate::{USAGE, etcd, process};

/// Returns the settings and the positional arguments, and prints the warnings.
///
/// # Errors
/// The exit code, once the help, the version or a usage error is printed.
pub(crate) fn parse(
    reader: Reader,
    table: &'static Table,
    help: fn() -> String,
    arguments: impl Iterator<Item = String>,
) -> Result<(Settings, Vec<String>), ExitCode> {
    match Settings::parse_layers_as(reader, table, arguments, process::environment()) {
        Ok((Request::Run(settings), words)) => {
            settings.warnings.iter().for_each(|warning| eprintln!("{}: {warning}", table.command));
            Ok((settings, words))
        }
        Ok((Request::Version, _)) => {
            print!("{}", etcd::version());
            Err(ExitCode::SUCCESS)
        }
        Ok((Request::Help, _)) => {
            print!("{}", help());
            Err(ExitCode::SUCCESS)
        }
        Err(problem) => Err(usage_error(table, &problem)),
    }
}

/// The same for a command without positional arguments.
///
/// # Errors
/// As [`parse`].
pub(crate) fn parse_flags(
    table: &'static Table,
    help: fn() -> String,
    arguments: impl Iterator<Item = String>,
) -> Result<Settings, ExitCode> {
    let (settings, words) = parse(Reader::DataDirOnly, table, help, arguments)?;
    match words.first() {
        Some(word) => Err(usage_error(table, &format!("{word:?} is not a flag"))),
        None => Ok(settings),
    }
}

/// Prints a usage error.
pub(crate) fn usage_error(table: &Table, problem: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("{0}: {problem}\nSee {0} --help.", table.command);
    ExitCode::from(USAGE)
}

/// Names the `K3S_*` variables other than `honoured` on stderr, for a command without a flag table.
pub(crate) fn warn_of_k3s_variables(command: &str, honoured: &[&str]) {
    let is_ignored = |(name, text): &(String, String)| {
        name.starts_with(k3s::PREFIX) && !text.is_empty() && !honoured.contains(&name.as_str())
    };
    let mut names: Vec<String> = process::environment().filter(is_ignored).map(|(name, _)| name).collect();
    names.sort();
    if !names.is_empty() {
        eprintln!("{command}: these variables have no effect on it: {}", names.join(", "));
    }
}
