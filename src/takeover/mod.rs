//! `skiff takeover`: turns a stopped K3s server or agent into Skiff's, and leaves K3s's files as they are.
//!
//! [`skiff_takeover`] does the work. `run` calls its steps and prints the report; `remove` is `--remove-k3s`.

mod remove;
mod run;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use skiff_takeover::Options;
use skiff_telemetry::logging::{self, LogOptions};

use crate::cli::server::CONFIG_FILE;
use crate::process;
use crate::util::{finish, parse};

const COMMAND: &str = "skiff takeover";

const DETAILS: &str = "\
Examples:
  skiff takeover --dry-run                     Check everything, and show what would be done.
  skiff takeover                               On the first server, and on each agent.
  skiff takeover --server https://first:6443   On each further server.
  skiff takeover --from snapshot.zip --token-file token
  skiff takeover --remove-k3s                  Later, once you will not go back to K3s.

Copies K3s's objects, CAs, keys, tokens, settings and manifests into an empty data
directory and a new config file. Kubeconfigs, tokens and node passwords stay valid.
K3s's files and database are only read. Run an interrupted takeover again.";

#[derive(Debug, Args)]
struct TakeoverArgs {
    /// K3s's data directory, the URL of its database, or a snapshot, zipped or not (default: as K3s's settings say)
    #[arg(long, value_name = "SOURCE")]
    from: Option<String>,
    /// K3s's server token (default: server/token in its data directory, or its settings)
    #[arg(long, conflicts_with = "token_file")]
    token: Option<String>,
    /// File containing that token
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// K3s's config file; registries.yaml is beside it, and the node password in ../node (default:
    /// /etc/rancher/k3s/config.yaml)
    #[arg(long, value_name = "FILE")]
    k3s_config: Option<PathBuf>,
    /// K3s's systemd unit (default: k3s.service, k3s-agent.service or k3s-node.service in /etc/systemd/system)
    #[arg(long, value_name = "FILE")]
    k3s_unit: Option<PathBuf>,
    /// Skiff's data directory, which must be empty
    #[arg(long, short, value_name = "DIR", default_value = "/var/lib/skiff")]
    data_dir: PathBuf,
    /// Skiff's config file to write, which must be missing or empty
    #[arg(long, short, value_name = "FILE", default_value = CONFIG_FILE)]
    config: PathBuf,
    /// An empty SQL database for Skiff, in place of the embedded datastore
    #[arg(long, value_name = "URL", conflicts_with = "server")]
    datastore_endpoint: Option<String>,
    /// Join this server, which has taken over the data; implies --settings-only
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Leave out the datastore, which another server has taken over
    #[arg(long)]
    settings_only: bool,
    /// Override a setting of K3s, or remove it with an empty value. Repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Directory for temporary copies of the data (default: in the data directory; in a dry run, the system's)
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// After a takeover, delete K3s's programs, unit, images, keys and datastore; volumes and snapshots stay
    #[arg(long, conflicts_with_all = ["server", "settings_only", "datastore_endpoint"])]
    remove_k3s: bool,
    /// Read and convert everything, but keep nothing
    #[arg(long)]
    dry_run: bool,
}

impl TakeoverArgs {
    fn into_options(self) -> Result<Options, String> {
        let absolute = |path: PathBuf| {
            std::path::absolute(&path).map_err(|error| format!("{}: {error}", path.display()))
        };
        let mut options = Options::default();
        (options.data_dir, options.config) = (absolute(self.data_dir)?, absolute(self.config)?);
        (options.from, options.token, options.token_file) = (self.from, self.token, self.token_file);
        (options.k3s_config, options.k3s_unit, options.set) = (self.k3s_config, self.k3s_unit, self.set);
        (options.datastore_endpoint, options.server) = (self.datastore_endpoint, self.server);
        options.scratch_dir = self.scratch_dir;
        Ok(options)
    }
}

/// The command, for parsing, completion and manual pages.
pub(crate) fn command() -> Command {
    TakeoverArgs::augment_args(Command::new("takeover"))
        .about("Take over a stopped K3s server or agent")
        .override_usage("skiff takeover [flags]")
        .after_help(DETAILS)
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let parsed = parse::parse::<TakeoverArgs>(command(), &arguments.collect::<Vec<_>>()).and_then(|args| {
        logging::start(&LogOptions::for_kine(false, false).quiet())?;
        Ok(args)
    });
    match parsed {
        Ok(args) => process::run_tool(COMMAND, run::run(args)),
        Err(exit) => finish(COMMAND, Err(exit)),
    }
}
