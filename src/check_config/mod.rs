//! `skiff check-config`: prints the report of [`skiff_preflight::check_host`].

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Command};
use skiff_preflight::ClusterCidr;

use crate::cli::server::SERVER;
use crate::util::parse::parse;
use crate::util::{self, Exit, output};

const COMMAND: &str = "skiff check-config";

const USAGE: &str = "\
skiff check-config            Check this host.
  skiff check-config <file>     Check the given kernel config instead of the running kernel's.";

const DETAILS: &str = "\
Exits with status 1 if a generally necessary feature is missing. A missing optional
feature is listed with its purpose.";

#[derive(Debug, Args)]
struct CheckArgs {
    /// Kernel config file
    file: Option<String>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "text", value_parser = ["text", "json"])]
    output: String,
}

/// The command, for parsing, completion and manual pages.
pub(crate) fn command() -> Command {
    CheckArgs::augment_args(Command::new("check-config"))
        .about("Check that this host meets the requirements for a node: kernel options, cgroups, routes, limits and programs")
        .override_usage(USAGE)
        .after_help(DETAILS)
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    crate::cli::client::warn_of_k3s_variables(COMMAND, &[]);
    util::finish(COMMAND, run(&arguments.collect::<Vec<_>>()))
}

fn run(given: &[String]) -> Result<(), Exit> {
    let args: CheckArgs = parse(command(), given)?;
    let kernel_config = args.file.as_deref().map(Path::new);
    let report = skiff_preflight::check_host(kernel_config, &default_cidrs()).map_err(|e| e.to_string())?;
    output::print(&match args.output.as_str() {
        "json" => format!("{:#}\n", report.json()),
        _ => report.text(),
    })?;
    match report.missing() {
        0 => Ok(()),
        1 => Err(Exit::Failed("1 generally necessary feature is missing".to_owned())),
        count => Err(Exit::Failed(format!("{count} generally necessary features are missing"))),
    }
}

/// The server's default pod and Service CIDRs.
fn default_cidrs() -> Vec<ClusterCidr> {
    let cidr = |setting| Some(ClusterCidr { setting, cidr: SERVER.find(setting)?.default.parse().ok()? });
    ["cluster-cidr", "service-cidr"].into_iter().filter_map(cidr).collect()
}
