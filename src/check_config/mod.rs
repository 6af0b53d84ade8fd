//! `skiff check-config`: whether a machine has what a node of a cluster needs.
//!
//! * `kernel`: how the kernel was built.
//! * `system`: how it is set up, and what else is on the machine.
//! * `runtime`: the programs of the container runtime.
//! * `finding`: one thing that was looked at, and the report of all.
//!
//! It looks at files and changes nothing.

mod finding;
mod kernel;
mod machine;
mod runtime;
mod system;

use std::path::Path;
use std::process::ExitCode;

use self::finding::Report;
use self::machine::Machine;
use crate::cli::flag::Kind;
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
    let machine = Machine::this();
    let (source, config) = match arguments.no_words() {
        Ok(()) => kernel::of_machine(&machine),
        Err(_) => {
            let path = arguments.word("a kernel config file")?;
            let config = kernel::read(Path::new(path)).map_err(|e| format!("failed to read {path}: {e}"))?;
            (path.to_owned(), config)
        }
    };
    let mut findings = system::findings(&machine);
    findings.extend(runtime::findings());
    findings.extend(kernel::findings(&config));
    let report = Report { kernel: machine.kernel(), source, findings };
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
