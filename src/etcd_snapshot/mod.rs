//! `skiff etcd-snapshot`: takes, lists, deletes and checks snapshots of a cluster's data.
//!
//! A running server does the work: it is asked as by `skiff token`, with K3s's request. What
//! only reads snapshots reads them where they are, whether a server runs or not.
//!
//! A subcommand is a file here and a line in [`SUBCOMMANDS`].

mod ask;
mod delete;
mod diff;
mod drill;
mod ls;
mod output;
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

use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::cli::{Request, Settings, help, nearest};
use crate::server::snapshots::{places, places_of, repository_of};
use crate::{USAGE, etcd, process, remote};

/// All of them, as `--help` lists them.
pub(crate) const SUBCOMMANDS: &[&Subcommand] = &[
    &save::SAVE,
    &ls::LS,
    &delete::DELETE,
    &prune::PRUNE,
    &verify::VERIFY,
    &diff::DIFF,
    &drill::DRILL,
    &restore::RESTORE,
];

/// Something that the command does.
pub(crate) struct Subcommand {
    /// Its name, then others.
    pub(crate) names: &'static [&'static str],
    /// What comes behind its name.
    pub(crate) usage: &'static str,
    /// What it does, in one line.
    pub(crate) summary: &'static str,
    /// Does it; answers what to print.
    run: for<'a> fn(&'a Asked) -> LocalBoxFuture<'a, Result<String, String>>,
}

/// What was asked for.
struct Asked {
    settings: Settings,
    /// The words behind the subcommand's name.
    words: Vec<String>,
}

impl Asked {
    /// Refuses words where there are none to be.
    fn no_words(&self) -> Result<(), String> {
        match self.words.first() {
            None => Ok(()),
            Some(word) => Err(format!("{word:?} is no flag; see skiff etcd-snapshot --help")),
        }
    }

    fn layout(&self) -> Layout {
        Layout::new(Path::new(self.settings.text("data-dir")))
    }

    /// The snapshots where they are, by the settings.
    fn repository(&self) -> Result<Repository, String> {
        places(&self.settings, &self.layout())?.repository().map_err(|problem| problem.to_string())
    }

    /// Where one snapshot is, by the settings and its name or `s3://` URL.
    fn repository_of(&self, snapshot: &str) -> Result<Repository, String> {
        repository_of(&places_of(&self.settings, &self.layout(), snapshot)?, snapshot)
    }
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let mut arguments = arguments.peekable();
    if arguments.next_if(|first| restore::RESTORE.names.contains(&first.as_str())).is_some() {
        return restore::main(arguments);
    }
    let parsed = Settings::parse_layers_with_words(&ETCD_SNAPSHOT, arguments, process::environment());
    let (settings, mut words) = match parsed {
        Ok((Request::Run(settings), words)) => (settings, words.into_iter()),
        Ok((Request::Version, _)) => {
            print!("{}", etcd::version());
            return ExitCode::SUCCESS;
        }
        Ok((Request::Help, _)) => {
            print!("{}", help::etcd_snapshot());
            return ExitCode::SUCCESS;
        }
        Err(problem) => return misused(&problem.to_string()),
    };
    let Some(name) = words.next() else {
        eprint!("{}", help::etcd_snapshot());
        return ExitCode::from(USAGE);
    };
    let names = || SUBCOMMANDS.iter().flat_map(|subcommand| subcommand.names.iter().copied());
    let Some(subcommand) = SUBCOMMANDS.iter().find(|subcommand| subcommand.names.contains(&name.as_str()))
    else {
        let hint = nearest(&name, names()).map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        return misused(&format!("there is no subcommand {name:?}{hint}"));
    };
    let asked = Asked { settings, words: words.collect() };
    match remote::wait_for(unless_interrupted((subcommand.run)(&asked))) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("skiff etcd-snapshot {name}: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// Ends with Ctrl-C what it was asked for, and so deletes what that has unpacked.
async fn unless_interrupted(work: LocalBoxFuture<'_, Result<String, String>>) -> Result<String, String> {
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
    }
}

fn misused(problem: &str) -> ExitCode {
    eprintln!("skiff etcd-snapshot: {problem}\nSee skiff etcd-snapshot --help.");
    ExitCode::from(USAGE)
}
