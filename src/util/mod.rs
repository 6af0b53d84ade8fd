//! `skiff etcd util` (etcd's `etcdutl`), and what the commands that clap parses share: argument parsing,
//! output formats and exit codes. The tools themselves are in `skiff_store_tools::etcdutl`.

pub(crate) mod etcdutl;
pub(crate) mod output;
pub(crate) mod parse;
pub(crate) mod restore;

use std::process::ExitCode;

pub(crate) use etcdutl::main;
use skiff_store_tools::etcdutl::Error;

use crate::USAGE;

/// Why a command ended early.
#[derive(Debug)]
pub(crate) enum Exit {
    /// Help was requested: print this text. Exit code 0.
    Help(String),
    /// The command line is invalid. Exit code 2.
    Usage(String),
    /// The command failed, or found corruption. Exit code 1.
    Failed(String),
    /// Standard output was closed, as by `| head`. Exit code 0.
    BrokenPipe,
}

impl From<String> for Exit {
    fn from(message: String) -> Self {
        Exit::Failed(message)
    }
}

impl From<Error> for Exit {
    fn from(error: Error) -> Self {
        match error {
            Error::Output(error) => output::write_failed(error),
            Error::InvalidFileName(_) => Exit::Usage(error.to_string()),
            error => Exit::Failed(error.to_string()),
        }
    }
}

/// Prints help or the error, if there is one, and returns the exit code.
pub(crate) fn finish(command: &str, result: Result<(), Exit>) -> ExitCode {
    match result {
        Ok(()) | Err(Exit::BrokenPipe) => ExitCode::SUCCESS,
        Err(Exit::Help(text)) => finish(command, output::print(&text)),
        Err(Exit::Usage(message)) => {
            eprintln!("{command}: {message}\nSee {command} --help.");
            ExitCode::from(USAGE)
        }
        Err(Exit::Failed(message)) => {
            eprintln!("{command}: {message}");
            ExitCode::FAILURE
        }
    }
}
