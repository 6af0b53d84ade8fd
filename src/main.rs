//! The `skiff` binary.
//!
//! `skiff etcd` runs a member of an etcd-compatible store, also when invoked as `etcd`. `skiff etcd
//! util` works on the files of a stopped member, also when invoked as `etcdutl`. `skiff kine`
//! serves the same API on an SQL database, also when invoked as `kine`. `skiff datastore migrate`
//! moves the data of either. `skiff server` runs a cluster's server and `skiff agent` a node;
//! `skiff kubectl`, `skiff crictl` and `skiff ctr`, and links of those names, run the real programs
//! against it. `skiff node`, `skiff token` and `skiff certificate` manage its nodes and secrets,
//! `skiff etcd-snapshot` its snapshots, and `skiff secrets-encrypt` its encryption keys; `skiff
//! check-config` checks the host, and `skiff status` the cluster. `skiff cluster` manages clusters within
//! it, also when invoked as `k3kcli`. `skiff bench` benchmarks any server of the etcd API.
//! `skiff history` lists and undoes changes of objects.

mod agent;
mod allocator;
mod bench;
mod certificate;
mod check_config;
mod cli;
mod cluster;
mod component_args;
mod config;
mod datastore;
mod etcd;
mod etcd_snapshot;
mod history;
mod kine;
mod manual;
mod node;
mod process;
mod remote;
mod secrets_encrypt;
mod server;
mod status;
mod takeover;
mod token;
mod tools;
mod util;

use std::path::Path;
use std::process::ExitCode;

/// Heap profiles need an allocator that records them.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Exit code for a command line that cannot be used, as with Go's flags.
const USAGE: u8 = 2;

/// Runs a command with the arguments after its name.
type Run = fn(std::vec::IntoIter<String>) -> ExitCode;

const COMMANDS: [(&str, Run); 18] = [
    ("server", server::main),
    ("agent", agent::main),
    ("status", status::main),
    ("node", node::main),
    ("token", token::main),
    ("certificate", certificate::main),
    ("etcd-snapshot", etcd_snapshot::main),
    ("history", history::main),
    ("secrets-encrypt", secrets_encrypt::main),
    ("check-config", check_config::main),
    ("takeover", takeover::main),
    ("cluster", cluster::main),
    ("datastore", datastore::main),
    ("etcd", etcd::main),
    ("kine", kine::main),
    ("bench", bench::main),
    ("completion", manual::completion),
    ("man", manual::pages),
];

fn main() -> ExitCode {
    if cfg!(debug_assertions)
        && let Ok(text) = std::env::var("FAILPOINTS")
        && let Err(error) = skiff_store::failpoint::configure(&text)
    {
        eprintln!("skiff: {error}");
        return ExitCode::from(USAGE);
    }
    // Non-UTF-8 arguments cannot be any flag of ours.
    let arguments: Vec<String> =
        std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let mut arguments = arguments.into_iter();
    let program = arguments.next().unwrap_or_default();
    match Path::new(&program).file_name().and_then(|name| name.to_str()) {
        Some("etcd") => return start(etcd::main, arguments),
        Some("etcdutl") => return start(util::main, arguments),
        Some("k3kcli") => return start(cluster::k3kcli, arguments),
        Some("kine") => return start(kine::main, arguments),
        Some(skiff_dns::PROCESS_NAME) => return dns_process(),
        name => {
            if let Some(tool) = name.and_then(tools::find) {
                return tool.run(std::env::args_os().skip(1));
            }
        }
    }
    let global = cli::k3s::GlobalFlags::of(arguments.as_slice());
    let Some(name) = arguments.nth(global.count) else {
        eprint!("{}", cli::help::SKIFF);
        return ExitCode::from(USAGE);
    };
    match name.as_str() {
        "version" | "--version" | "-version" | "-v" => {
            print!("{}", etcd::version());
            ExitCode::SUCCESS
        }
        "help" | "--help" | "-help" | "-h" => help(arguments),
        manual::COMPLETE => manual::complete(arguments),
        name => match (command(name), tools::find(name)) {
            (Some(run), _) => start(run, global.added_to(arguments).into_iter()),
            (None, Some(tool)) => {
                global.switches.iter().for_each(|flag| eprintln!("skiff {name}: {flag} has no effect"));
                let data_dir = global.data_dir.into_iter().map(Into::into);
                tool.run(data_dir.chain(std::env::args_os().skip(global.count + 2)))
            }
            (None, None) => unknown(name),
        },
    }
}

/// Runs one of Skiff's own commands.
fn start(run: Run, arguments: std::vec::IntoIter<String>) -> ExitCode {
    if let Err(error) = skiff_flags::proctitle::hide_secrets() {
        eprintln!("skiff: failed to remove the secrets among the flags from the process list: {error}");
    }
    run(arguments)
}

/// The node's DNS server, which a server or an agent starts.
fn dns_process() -> ExitCode {
    process::raise_open_files();
    match skiff_dns::run_process() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", skiff_dns::PROCESS_NAME);
            ExitCode::FAILURE
        }
    }
}

fn command(name: &str) -> Option<Run> {
    COMMANDS.iter().find(|(known, _)| *known == name).map(|(_, run)| *run)
}

/// `skiff help`; followed by a command, that command's `--help`.
fn help(mut words: std::vec::IntoIter<String>) -> ExitCode {
    let Some(name) = words.next().filter(|name| !["help", "version"].contains(&name.as_str())) else {
        print!("{}", cli::help::SKIFF);
        return ExitCode::SUCCESS;
    };
    if let Some(tool) = tools::find(&name) {
        print!("{}", tool.help());
        return ExitCode::SUCCESS;
    }
    match command(&name) {
        Some(run) => run(words.chain(["--help".to_owned()]).collect::<Vec<_>>().into_iter()),
        None => unknown(&name),
    }
}

fn unknown(name: &str) -> ExitCode {
    let names = COMMANDS.iter().map(|(name, _)| *name).chain(["help", "version"]);
    let names = names.chain(tools::TOOLS.iter().map(|tool| tool.name));
    let hint = match cli::nearest(name, names) {
        Some(meant) => format!("; did you mean `skiff {meant}`?"),
        None => String::new(),
    };
    eprintln!("skiff: unknown command {name:?}{hint}\nSee skiff --help.");
    ExitCode::from(USAGE)
}
