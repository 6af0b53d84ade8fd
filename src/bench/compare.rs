//! Two servers side by side.

use std::path::{Path, PathBuf};

use skiff_benches::compare::{Options, Peer, Program, ROWS, compare};

use super::access::flag;
use super::load::{THREADS, json, runtime, write};
use crate::cli::flag::Kind;
use crate::cli::value;
use crate::util::arguments::{Arguments, Flag};
use crate::util::{self, Problem, output};

const COMMAND: &str = "skiff bench compare";
/// kine's own default, in a folder of each server.
const SQLITE: &str =
    "sqlite://{dir}/state.db?_journal=WAL&cache=shared&_busy_timeout=30000&_txlock=immediate";

/// The flags, as `--help` lists them.
pub(crate) static FLAGS: &[&Flag] = &[
    &flag("against", Kind::Choice(&["etcd", "kine", "skiff"]), "etcd", "Whom to compare with."),
    &flag("binary", Kind::Text, "", "Its binary; looked for on PATH if not given."),
    &flag("own", Kind::Text, "", "Our binary; this one if not given."),
    &flag(
        "datastore",
        Kind::Text,
        "",
        "With kine: the database for both, each with data of its own: {dir} stands for a new folder, {fresh} for a \
         new name, as in postgres://u:pw@host/{fresh}. SQLite if not given.",
    ),
    &flag(
        "members",
        Kind::Int,
        "1",
        "Servers that share each load: 1 or 3. Outages are always those of three.",
    ),
    &flag("only", Kind::List, "", "Only rows whose names hold one of these words, as put,snapshot."),
    &flag("rounds", Kind::Int, "3", "How often both are measured, in turn."),
    &flag("duration", Kind::Duration, "10s", "How long each load lasts."),
    &flag("keys", Kind::Int, "1000000", "What many keys are."),
    &flag("watchers", Kind::Int, "1000", "What many watchers are."),
    &flag(
        "dir",
        Kind::Text,
        ".",
        "Where the servers keep their data, in a new folder: on the disk that matters.",
    ),
    &flag("json", Kind::Text, "", "A file for all figures, as JSON."),
    &THREADS,
];

const SYNOPSIS: &str = "\
Compares this binary's store with etcd, with kine, or with another build of skiff.

Usage:
  skiff bench compare [flags]                             With the etcd on PATH.
  skiff bench compare --against kine --binary ./kine      skiff kine with kine, on SQLite.
  skiff bench compare --against skiff --binary ./skiff.old
                                                          With another build.

It starts the servers itself and measures them in turn on the same disk: theirs, ours,
theirs, ours. Of loads these turns are two seconds long, so that a machine that is now fast
and now slow is so for both. Ratios are ours in parts of theirs, of the same turn. With the
defaults it takes about half an hour, and some GiB of disk.

Processor time, memory and written bytes are the kernel's, from /proc. Syncs are counted by
strace, in runs of their own which are not timed; where there is no strace, it says so. On
a kine, what is called put is an update by a transaction, all that kine takes.
";

/// What `--help` prints.
pub(crate) fn help() -> String {
    format!("{SYNOPSIS}\nFlags:\n{}", util::help::flags(FLAGS))
}

/// Runs the command with the flags behind its name.
pub(super) fn run(given: &[String]) -> Result<(), Problem> {
    let arguments = Arguments::parse(given, FLAGS)?;
    if arguments.help() {
        return output::print(&help());
    }
    arguments.no_words()?;
    let dir = Path::new(arguments.text("dir"));
    let dir = tempfile::Builder::new()
        .prefix("skiff-bench-")
        .tempdir_in(dir)
        .map_err(|e| format!("--dir: no folder can be made in {}: {e}", dir.display()))?;
    // Servers have working folders of their own.
    let whole = dir.path().canonicalize().map_err(|e| format!("{}: {e}", dir.path().display()))?;
    let options = options(&arguments, whole)?;
    let work = compare(&options, |what| eprintln!("{COMMAND}: {what}"));
    let comparison = runtime(&arguments)?.block_on(work)?;
    if !arguments.text("json").is_empty() {
        write(arguments.text("json"), &json(&comparison)?)?;
    }
    output::print(&comparison.to_string())
}

fn options(arguments: &Arguments, dir: PathBuf) -> Result<Options, Problem> {
    let at_least_one = |name: &str| match arguments.count(name)? {
        0 => Err(Problem::Usage(format!("--{name} must be at least 1"))),
        count => Ok(count as usize),
    };
    let members = at_least_one("members")?;
    let (theirs, ours) = peers(arguments)?;
    if ![1, 3].contains(&members) || (members == 3 && matches!(ours.program, Program::SkiffKine(_))) {
        return Err(Problem::Usage("--members must be 1 or 3, and 1 with kine".to_owned()));
    }
    Ok(Options {
        theirs,
        ours,
        members,
        rounds: at_least_one("rounds")?,
        duration: value::duration(arguments.text("duration")).map_err(Problem::Usage)?,
        keys: at_least_one("keys")? as u64,
        watchers: at_least_one("watchers")?,
        dir,
        only: only(arguments)?,
    })
}

fn only(arguments: &Arguments) -> Result<Vec<String>, Problem> {
    let (parts, names) = (value::list(arguments.text("only")), ROWS.map(|row| row.name));
    match parts.iter().find(|part| !names.iter().any(|name| name.contains(part.as_str()))) {
        Some(part) => {
            Err(Problem::Usage(format!("--only: no row has {part:?} in its name:\n  {}", names.join("\n  "))))
        }
        None => Ok(parts),
    }
}

/// Theirs and ours.
fn peers(arguments: &Arguments) -> Result<(Peer, Peer), Problem> {
    let name = arguments.text("against");
    let datastore = match (arguments.text("datastore"), name) {
        ("", _) => SQLITE.to_owned(),
        (datastore, "kine") => datastore.to_owned(),
        _ => return Err(Problem::Usage("--datastore is for --against kine".to_owned())),
    };
    let (theirs, ours) = match name {
        "etcd" => (Program::Etcd, Program::Skiff),
        "kine" => (Program::Kine(datastore.clone()), Program::SkiffKine(datastore)),
        _ => (Program::Skiff, Program::Skiff),
    };
    let given = |flag: &str| Some(arguments.text(flag)).filter(|path| !path.is_empty());
    let binary = match given("binary") {
        Some(path) => existing("binary", path)?,
        None => on_path(name).ok_or_else(|| {
            Problem::Usage(format!("there is no {name} on PATH: install one, or name it with --binary"))
        })?,
    };
    let own = match given("own") {
        Some(path) => existing("own", path)?,
        None => std::env::current_exe().map_err(|e| format!("cannot find this binary: {e}; give --own"))?,
    };
    let name = if name == "skiff" { "other skiff" } else { name };
    let theirs = Peer { name: name.to_owned(), program: theirs, binary };
    Ok((theirs, Peer { name: "skiff".to_owned(), program: ours, binary: own }))
}

/// The whole path: servers have working folders of their own. A link stays one, as some programs
/// go by the name they are called by.
fn existing(flag: &str, path: &str) -> Result<PathBuf, Problem> {
    let there = Path::new(path).metadata().and_then(|_| std::path::absolute(path));
    there.map_err(|e| Problem::Usage(format!("--{flag} {path}: {e}")))
}

fn on_path(name: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH")?;
    std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file())
}
