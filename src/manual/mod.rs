//! `skiff completion` and `skiff man`, both generated from one clap tree.
//!
//! * `tree`: all commands, from the flag tables and from the commands that clap parses.
//! * `shells`: completion scripts (`clap_complete`), and their installation.
//! * `complete`: the hidden command that computes completions at run time.
//! * `page`: manual pages (`clap_mangen`).

mod complete;
mod page;
mod shells;
mod tree;

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Command};
pub(crate) use shells::{COMPLETE, complete};

use self::shells::Shell;
use crate::util::parse::parse;
use crate::util::{self, Exit, output};

const COMPLETION_USAGE: &str = "\
skiff completion bash            For bash: source <(skiff completion bash)
  skiff completion zsh             For zsh: source <(skiff completion zsh)
  skiff completion fish            For fish: skiff completion fish | source
  skiff completion bash --install  Load it in every new shell.";

#[derive(Debug, Args)]
struct CompletionArgs {
    /// The shell
    shell: Shell,
    /// Add a line to the user's shell startup file, so that new shells load the script
    #[arg(short, long)]
    install: bool,
}

#[derive(Debug, Args)]
struct ManArgs {
    /// Output directory, such as /usr/local/share/man/man1
    directory: String,
}

fn completion_command() -> Command {
    CompletionArgs::augment_args(Command::new("completion"))
        .about("Print a shell completion script for the commands and flags of skiff")
        .override_usage(COMPLETION_USAGE)
}

fn man_command() -> Command {
    ManArgs::augment_args(Command::new("man"))
        .about("Write the manual pages of skiff and its commands")
        .override_usage("skiff man <directory>")
}

/// Runs `skiff completion`.
pub(crate) fn completion(arguments: impl Iterator<Item = String>) -> ExitCode {
    crate::cli::client::warn_of_k3s_variables("skiff completion", &[]);
    let run = |args: CompletionArgs| match args.install {
        true => output::print(&args.shell.install()?),
        false => output::print(&args.shell.script()),
    };
    util::finish(
        "skiff completion",
        parse(completion_command(), &arguments.collect::<Vec<_>>()).and_then(run),
    )
}

/// Runs `skiff man`.
pub(crate) fn pages(arguments: impl Iterator<Item = String>) -> ExitCode {
    let run = |ManArgs { directory }| {
        let root = tree::skiff(tree::Flags::All);
        let pages = page::pages(&root);
        for page in &pages {
            let path = Path::new(&directory).join(format!("{}.1", page.name));
            let written = page.render(&pages).and_then(|source| std::fs::write(&path, source));
            written.map_err(|e| Exit::Failed(format!("failed to write {}: {e}", path.display())))?;
        }
        output::print(&format!("{} pages written to {directory}\n", pages.len()))
    };
    util::finish("skiff man", parse(man_command(), &arguments.collect::<Vec<_>>()).and_then(run))
}
