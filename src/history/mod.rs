//! `skiff history`: lists the changes of objects, and restores them. A running server reads the history; see
//! [`skiff_history`].

mod client;
mod list;
mod restore;

use std::process::ExitCode;

use skiff_console::Progress;
use skiff_control_plane::reset::Until;
use skiff_history::text::printable;
use skiff_history::{Point, Selector};

use crate::cli::history::HISTORY;
use crate::cli::{self, Origin, Reader, Settings, help};
use crate::remote;
use crate::server::reset::until;

const LIST_FLAGS: &[&str] = &["since", "limit", "all"];
const RESTORE_FLAGS: &[&str] = &["to-time", "to-revision", "snapshot", "dry-run", "yes", "kubeconfig"];

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let (settings, words) = match cli::client::parse(Reader::DataDirOnly, &HISTORY, help::history, arguments)
    {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    let is_restore = words.first().is_some_and(|word| word == "restore");
    let (foreign, scope) = if is_restore { (LIST_FLAGS, "not") } else { (RESTORE_FLAGS, "only") };
    if let Some(flag) = foreign.iter().find(|flag| settings.origin(flag) == Some(Origin::CommandLine)) {
        return cli::client::usage_error(&HISTORY, &format!("--{flag} is {scope} for skiff history restore"));
    }
    let done = match is_restore {
        true => remote::wait_for(restore::run(&settings, &words[1..])),
        false => remote::wait_for(list::run(&settings, &words)),
    };
    let Err(error) = done else { return ExitCode::SUCCESS };
    error.lines().for_each(|line| eprintln!("skiff history: {}", printable(line)));
    ExitCode::FAILURE
}

/// The objects that `KIND[/NAME]` or `KIND NAME`, `-n` and `-A` select.
pub(crate) fn selector(settings: &Settings, args: &[String]) -> Result<Selector, String> {
    if args.len() > 2 || args.len() == 2 && args.iter().any(|arg| arg.contains('/')) {
        return Err(format!("expected one KIND or KIND/NAME, but got {:?}", args.join(" ")));
    }
    let target = (!args.is_empty()).then(|| args.join("/"));
    let namespace = match (settings.text("namespace"), settings.bool("all-namespaces")) {
        ("", false) if target.is_some() => Some("default"),
        ("", _) => None,
        (namespace, false) => Some(namespace),
        (_, true) => return Err("set either --namespace or --all-namespaces, not both".to_owned()),
    };
    Selector::parse(target.as_deref(), namespace).map_err(|error| error.to_string())
}

/// For a message that nothing was found: `-n` may have been forgotten.
pub(crate) fn namespace_hint(settings: &Settings, selector: &Selector) -> &'static str {
    let is_implied = selector.namespace.is_some() && settings.text("namespace").is_empty();
    if is_implied { " (without -n, the namespace is default)" } else { "" }
}

fn point(settings: &Settings) -> Result<Point, String> {
    match (until(settings)?, settings.text("snapshot")) {
        // An unset shell variable must not select another point.
        (Until::End, "")
            if ["to-time", "to-revision", "snapshot"].iter().any(|flag| settings.given(flag)) =>
        {
            Err("--to-time, --to-revision and --snapshot must not be empty or 0".to_owned())
        }
        (Until::End, "") => Ok(Point::BeforeDeletion),
        (Until::End, name) => Ok(Point::Snapshot(name.to_owned())),
        (Until::Revision(revision), "") => Ok(Point::Revision(revision)),
        (Until::Time(at), "") => Ok(Point::Time(at)),
        _ => Err("--snapshot cannot be used with --to-revision or --to-time".to_owned()),
    }
}

/// Shows what is being read, unless the read is short.
pub(crate) fn read_progress() -> impl Fn(&str, u64) + Send + Sync {
    let progress = Progress::new();
    progress.start_phase();
    move |what: &str, percent: u64| {
        progress.update(percent, || format!("reading {} ({percent}%)", printable(what)))
    }
}
