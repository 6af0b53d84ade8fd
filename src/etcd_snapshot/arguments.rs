//! Prepares the arguments of a subcommand other than `restore` for the parser.

use super::{delete, drill, prune, save};
use crate::cli::flag::Kind;
use crate::cli::server::SERVER;
use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::server::service::{self, Purpose};

/// The command's name after `skiff`.
pub(super) const COMMAND: &str = "etcd-snapshot";

/// Arguments that may include flags of `skiff server`. A name that both commands have is this one's.
#[derive(Default)]
pub(super) struct Split {
    subcommand: Option<String>,
    /// The config file, and all that is no flag of the server.
    own: Vec<String>,
    /// The flags that the server has, under its names.
    pub(super) server: Vec<String>,
}

impl Split {
    pub(super) fn of(arguments: &[String]) -> Split {
        let (mut split, mut arguments) = (Split::default(), arguments.iter().cloned());
        while let Some(argument) = arguments.next() {
            let Some((name, inline)) = flag(&argument) else {
                split.subcommand.get_or_insert_with(|| argument.clone());
                split.own.push(argument);
                continue;
            };
            let own = ETCD_SNAPSHOT.find(name);
            let server = SERVER.find(own.map_or(name, |flag| server_name(flag.name)));
            let has_value = inline.is_empty() && own.or(server).is_some_and(|flag| flag.kind != Kind::Bool);
            let value = if has_value { arguments.next() } else { None };
            if let Some(flag) = server {
                split.server.push(format!("--{}{inline}", flag.name));
                split.server.extend(value.clone());
            }
            if server.is_none() || own.is_some_and(|flag| flag.name == "config") {
                split.own.push(argument);
                split.own.extend(value);
            }
        }
        split
    }
}

/// The name of a flag, and its `=VALUE` if it has one; `None` for a positional argument.
pub(super) fn flag(argument: &str) -> Option<(&str, &str)> {
    let body = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'))?;
    Some(body.split_at(body.find('=').unwrap_or(body.len())))
}

/// The name that a flag of this command has in `skiff server`.
pub(super) fn server_name(name: &str) -> &str {
    if name == "etcd-token" { "token" } else { name }
}

/// Adds the installed service's settings. A drill does that itself, to the flags that it passes on.
pub(super) fn prepare(arguments: &[String]) -> Result<Vec<String>, service::Error> {
    let split = Split::of(arguments);
    let purpose = match split.subcommand.as_deref() {
        None => return Ok(arguments.to_vec()),
        Some(name) if drill::DRILL.names.contains(&name) => return Ok(split.own),
        Some(name)
            if [save::SAVE, delete::DELETE, prune::PRUNE].iter().any(|known| known.names.contains(&name)) =>
        {
            Purpose::Call
        }
        Some(_) => Purpose::Read,
    };
    Ok(service::inherit(purpose, arguments, (COMMAND, arguments))?.arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_passes_on_the_flags_of_a_restore_and_keeps_its_own() {
        let line = "--dir save drill -o json --s3 name -t=x --to-revision 5 -c file --typo";
        let split = Split::of(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(split.subcommand.as_deref(), Some("drill"));
        assert_eq!(split.own.join(" "), "drill -o json name -c file --typo");
        assert_eq!(
            split.server.join(" "),
            "--etcd-snapshot-dir save --etcd-s3 --token=x --to-revision 5 --config file"
        );
    }
}
