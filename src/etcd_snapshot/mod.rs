//! `skiff etcd-snapshot`: saves, lists, deletes and verifies snapshots of a cluster's datastore.
//!
//! Upstream: K3s's `pkg/cli/etcdsnapshot`. Changes are made by a running server, which receives K3s's
//! request. Subcommands that only read snapshots access the directory or bucket directly, and need no server.
//!
//! Each subcommand has a file here and an entry in [`SUBCOMMANDS`].

mod arguments;
mod client;
mod delete;
mod diff;
mod drill;
mod get;
mod ls;
pub(crate) mod output;
mod progress;
mod prune;
mod restore;
mod save;
mod verify;

use std::path::Path;
use std::process::ExitCode;

use futures::future::LocalBoxFuture;
use skiff_backup::Repository;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::reset::Until;
use skiff_control_plane::snapshots::Selection;

use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::cli::{self, Origin, Reader, Settings, help, nearest};
use crate::server::snapshots::{places_of, repository_for};
use crate::{USAGE, remote};

/// All subcommands, in the order of `--help`.
pub(crate) const SUBCOMMANDS: &[&Subcommand] = &[
    &save::SAVE,
    &ls::LS,
    &delete::DELETE,
    &prune::PRUNE,
    &verify::VERIFY,
    &diff::DIFF,
    &get::GET,
    &drill::DRILL,
    &restore::RESTORE,
];

/// A subcommand.
pub(crate) struct Subcommand {
    /// Its name, then its aliases.
    pub(crate) names: &'static [&'static str],
    /// Its arguments.
    pub(crate) usage: &'static str,
    /// What it does, in one line.
    pub(crate) summary: &'static str,
    /// Runs it, and returns what to print.
    run: for<'a> fn(&'a Invocation) -> LocalBoxFuture<'a, Result<String, String>>,
}

/// The parsed command line.
struct Invocation {
    settings: Settings,
    /// The positional arguments after the subcommand.
    args: Vec<String>,
    /// All arguments, as the user gave them.
    original: Vec<String>,
}

impl Invocation {
    /// Refuses positional arguments.
    fn no_args(&self) -> Result<(), String> {
        match self.args.first() {
            None => Ok(()),
            Some(word) => Err(format!("unexpected argument {word:?}; see skiff etcd-snapshot --help")),
        }
    }

    fn layout(&self) -> Layout {
        Layout::new(Path::new(self.settings.text("data-dir")))
    }

    /// The configured snapshot directory and bucket.
    fn repository(&self) -> Result<Repository, String> {
        self.repository_of("")
    }

    /// The repository that holds one snapshot, given by name or `s3://` URL.
    fn repository_of(&self, snapshot: &str) -> Result<Repository, String> {
        repository_for(&places_of(&self.settings, &self.layout(), snapshot)?, &self.layout(), snapshot)
    }
}

/// Resolves a snapshot argument, and prints the warnings.
async fn select(repository: &Repository, argument: &str) -> skiff_backup::Result<Selection> {
    let selection = Selection::new(repository, argument, Until::End).await?;
    warn(&selection.warnings);
    Ok(selection)
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let mut arguments = arguments.peekable();
    if arguments.next_if(|first| restore::RESTORE.names.contains(&first.as_str())).is_some() {
        return restore::main(arguments);
    }
    let original: Vec<String> = arguments.collect();
    let arguments = match arguments::prepare(&original) {
        Ok(arguments) => arguments.into_iter(),
        Err(error) => {
            eprintln!("{}: {error}", ETCD_SNAPSHOT.command);
            return ExitCode::FAILURE;
        }
    };
    let parsed = cli::client::parse(Reader::Client, &ETCD_SNAPSHOT, help::etcd_snapshot, arguments);
    let (settings, mut words) = match parsed {
        Ok((settings, words)) => (settings, words.into_iter()),
        Err(code) => return code,
    };
    let Some(name) = words.next() else {
        eprint!("{}", help::etcd_snapshot());
        return ExitCode::from(USAGE);
    };
    let names = || SUBCOMMANDS.iter().flat_map(|subcommand| subcommand.names.iter().copied());
    let Some(subcommand) = SUBCOMMANDS.iter().find(|subcommand| subcommand.names.contains(&name.as_str()))
    else {
        let hint = nearest(&name, names()).map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        return usage_error(&format!("unknown subcommand {name:?}{hint}"));
    };
    let of_get = get::FLAGS.into_iter().find(|flag| settings.origin(flag) == Some(Origin::CommandLine));
    if let Some(flag) = of_get.filter(|_| subcommand.names != get::GET.names) {
        return usage_error(&format!("--{flag} is only for get"));
    }
    if matches!(settings.text("output"), "wide" | "name") && subcommand.names != get::GET.names {
        return usage_error(&format!("--output {} is only for get", settings.text("output")));
    }
    let invocation = Invocation { settings, args: words.collect(), original };
    match remote::wait_for(unless_interrupted((subcommand.run)(&invocation))) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("skiff etcd-snapshot {name}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Cancels the work on Ctrl-C, which deletes its temporary files.
async fn unless_interrupted(work: LocalBoxFuture<'_, Result<String, String>>) -> Result<String, String> {
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
    }
}

fn usage_error(error: &str) -> ExitCode {
    cli::client::usage_error(&ETCD_SNAPSHOT, &error)
}
