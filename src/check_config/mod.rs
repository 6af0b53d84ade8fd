//! `skiff check-config`: prints the report of [`skiff_preflight::check_host`].

use std::path::Path;
use std::process::ExitCode;

use skiff_preflight::ClusterCidr;

use crate::cli::flag::Kind;
use crate::cli::server::SERVER;
use crate::util::arguments::{Arguments, Flag};
use crate::util::{self, Problem, output};

const COMMAND: &str = "skiff check-config";

/// The flags, as `--help` lists them.
pub(crate) static FLAGS: &[&Flag] = &[&Flag {
    name: "output",
    short: Some("o"),
    kind: Kind::Choice(&["text", "json"]),
    default: "text",
    help: "Output format.",
}];

/// What `--help` prints.
pub(crate) fn help() -> String {
    let usage = "\
Checks that this host meets the requirements for a node: kernel options, cgroups,
routes, limits and programs.

Usage:
  skiff check-config            Check this host.
  skiff check-config <file>     Check the given kernel config instead of the running kernel's.

Exits with status 1 if a generally necessary feature is missing. A missing optional
feature is listed with its purpose.
";
    format!("{usage}\nFlags:\n{}", util::help::flags(FLAGS))
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    util::finish(COMMAND, run(&arguments.collect::<Vec<_>>()))
}

fn run(given: &[String]) -> Result<(), Problem> {
    let arguments = Arguments::parse(given, FLAGS)?;
    if arguments.help() {
        return output::print(&help());
    }
    let kernel_config = match arguments.no_words() {
        Ok(()) => None,
        Err(_) => Some(Path::new(arguments.word("a kernel config file")?)),
    };
    let report = skiff_preflight::check_host(kernel_config, &default_cidrs()).map_err(|e| e.to_string())?;
    output::print(&match arguments.text("output") {
        "json" => format!("{:#}\n", report.json()),
        _ => report.text(),
    })?;
    match report.missing() {
        0 => Ok(()),
        1 => Err(Problem::Failed("1 generally necessary feature is missing".to_owned())),
        count => Err(Problem::Failed(format!("{count} generally necessary features are missing"))),
    }
}

/// The server's default pod and Service CIDRs.
fn default_cidrs() -> Vec<ClusterCidr> {
    let cidr = |setting| Some(ClusterCidr { setting, cidr: SERVER.find(setting)?.default.parse().ok()? });
    ["cluster-cidr", "service-cidr"].into_iter().filter_map(cidr).collect()
}
