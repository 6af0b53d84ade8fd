//! Gives a command the settings of the installed service, so that it acts on the cluster that the service runs.
//! K3s has no counterpart: its commands read only the config file.
//!
//! The command's own flags and variables win. With another data directory it is about another server, and takes
//! nothing.

mod installed;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use skiff_control_plane::layout::Layout;

use self::installed::Service;
use crate::cli::flag::{Effect, Kind};
use crate::cli::server::SERVER;
use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::cli::{Origin, Reader, Request, Settings};
use crate::process;

/// The prefixes of flags that apply to one run, or only to writing snapshots.
const NEVER_TAKEN: [&str; 7] = [
    "cluster-reset",
    "to-",
    "bump-revision",
    "accept-datastore",
    "log",
    "alsologtostderr",
    "etcd-snapshot-compress",
];
/// Two flags for one setting.
const ALTERNATIVES: [[&str; 2]; 2] = [["token", "token-file"], ["agent-token", "agent-token-file"]];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "failed to read the settings of the service: {0}. To do without them, give --data-dir and the service's other \
         flags"
    )]
    Unreadable(String),
    #[error("this host has several servers ({0}): select one with --data-dir")]
    Ambiguous(String),
    #[error("failed to restart with the service's variables: {0}")]
    Exec(#[from] std::io::Error),
}

/// What a command needs the settings for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A reset, a restore or a drill, with the flags of `skiff server`.
    Reset,
    /// `skiff etcd-snapshot` reads snapshots.
    Read,
    /// `skiff etcd-snapshot` calls the running server, which applies its own settings.
    Call,
}

/// A command's arguments with the service's settings.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    pub(crate) arguments: Vec<String>,
    /// Whether the command line itself has a token.
    pub(crate) has_token: bool,
    /// The service's variables for the clients of databases and S3, where this process lacks them.
    variables: Vec<(String, String)>,
    /// What to report to the user. Values are left out, because some are secrets.
    notes: Vec<String>,
}

/// Adds the service's settings to `arguments`, and reports them on stderr.
///
/// The clients of databases and S3 read the process's environment, which safe code cannot change. So where that
/// lacks variables of the service, the process is replaced by `skiff <command> <original>` with them.
pub(crate) fn inherit(
    purpose: Purpose,
    arguments: &[String],
    (command, original): (&str, &[String]),
) -> Result<Inherited, Error> {
    let environment: Vec<_> = process::environment().collect();
    let inherited = merge(purpose, arguments, &environment, Path::new("/"))?;
    if !inherited.variables.is_empty() {
        let mut again = Command::new(std::env::current_exe()?);
        return Err(again.arg0("skiff").arg(command).args(original).envs(inherited.variables).exec().into());
    }
    inherited.notes.iter().for_each(|note| eprintln!("skiff {command}: {note}"));
    Ok(inherited)
}

fn merge(
    purpose: Purpose,
    arguments: &[String],
    environment: &[(String, String)],
    root: &Path,
) -> Result<Inherited, Error> {
    let mut inherited = Inherited { arguments: arguments.to_vec(), ..Inherited::default() };
    let table = if purpose == Purpose::Reset { &SERVER } else { &ETCD_SNAPSHOT };
    let own = match Settings::parse_layers_as(Reader::Client, table, arguments.to_vec(), environment.to_vec())
    {
        Ok((Request::Run(own), _)) if purpose != Purpose::Reset || own.bool("cluster-reset") => own,
        // An ordinary start, or what the caller's own parser reports.
        _ => return Ok(inherited),
    };
    inherited.has_token = ALTERNATIVES[0].iter().any(|flag| own.origin(flag) == Some(Origin::CommandLine));
    // The token of an older snapshot overrides the configured one in either form.
    for (flag, other) in ALTERNATIVES.into_iter().flat_map(|[one, other]| [(one, other), (other, one)]) {
        if own.origin(flag) == Some(Origin::CommandLine) && !own.text(flag).is_empty() {
            inherited.arguments.insert(0, format!("--{other}="));
        }
    }
    let service = match select(purpose, &own, root, &mut inherited.notes) {
        Err(error) if purpose != Purpose::Reset => {
            inherited.notes.push(error.to_string());
            None
        }
        selected => selected?,
    };
    let Some(service) = service else { return Ok(inherited) };
    let taken = flags(purpose, &own, &service);
    inherited.arguments.splice(..0, taken.iter().map(|(flag, value)| format!("--{flag}={value}")));
    let mut names: Vec<String> = taken.iter().map(|(flag, _)| format!("--{flag}")).collect();
    names.dedup();
    if purpose == Purpose::Reset || !names.is_empty() {
        let names = if names.is_empty() { "it adds no flags".to_owned() } else { names.join(", ") };
        let (path, dir) = (service.path.display(), service.value("data-dir"));
        inherited.notes.push(format!("using the settings of {path}, whose data is in {dir}: {names}"));
    }
    if purpose != Purpose::Call {
        inherited.variables = variables(&own, environment, service);
    }
    Ok(inherited)
}

/// The service that the command is about, if any.
fn select(
    purpose: Purpose,
    own: &Settings,
    root: &Path,
    notes: &mut Vec<String>,
) -> Result<Option<Service>, Error> {
    let (mut services, mut skipped) = (Vec::new(), Vec::new());
    let has_own_dir = |service: &Service| is_same_path(own.text("data-dir"), &service.value("data-dir"));
    for service in Service::all(root) {
        match service {
            Ok(service)
                if is_explicit(own, "data-dir", &service.value("config")) && !has_own_dir(&service) =>
            {
                let (path, dir) = (service.path.display(), service.value("data-dir"));
                skipped.push(format!("{path} has another --data-dir, {dir}"));
            }
            Ok(service) => services.push(service),
            Err(Error::Unreadable(problem)) if is_explicit(own, "data-dir", "") => skipped.push(problem),
            Err(error) => return Err(error),
        }
    }
    if services.is_empty() && purpose == Purpose::Reset {
        notes.extend(skipped.iter().map(|cause| format!("not using the settings of the service: {cause}")));
    }
    if services.windows(2).any(|two| !is_same_path(&two[0].value("data-dir"), &two[1].value("data-dir"))) {
        let shown =
            |service: &Service| format!("{} in {}", service.path.display(), service.value("data-dir"));
        return Err(Error::Ambiguous(services.iter().map(shown).collect::<Vec<_>>().join(", ")));
    }
    Ok(services.into_iter().next())
}

fn is_same_path(one: &str, other: &str) -> bool {
    let resolved = |path: &str| std::fs::canonicalize(path).or_else(|_| std::path::absolute(path)).ok();
    resolved(one) == resolved(other)
}

/// Whether the command names another config file than the service's.
fn has_other_config(own: &Settings, service_config: &str) -> bool {
    own.given("config") && !is_same_path(own.text("config"), service_config)
}

/// Whether a setting was given for this command: as a flag, as a variable, or in a config file of its own.
fn is_explicit(own: &Settings, flag: &str, service_config: &str) -> bool {
    own.origin(flag).is_some_and(|origin| origin > Origin::File || has_other_config(own, service_config))
}

/// The flags to take from the service.
fn flags(purpose: Purpose, own: &Settings, service: &Service) -> Vec<(&'static str, String)> {
    let config = service.value("config");
    let is_overridden = |flag: &str| match ALTERNATIVES.iter().find(|both| both.contains(&flag)) {
        Some(both) => both.iter().any(|flag| is_explicit(own, flag, &config)),
        None => is_explicit(own, flag, &config),
    };
    let reads_its_config = purpose != Purpose::Call && !has_other_config(own, &config);
    let mut taken = Vec::new();
    for flag in own.table().flags.iter().filter(|flag| flag.effect == Effect::Applies) {
        let (name, origin) = (flag.name, service.settings.origin(flag.name));
        let is_wanted =
            purpose != Purpose::Call && !NEVER_TAKEN.iter().any(|prefix| name.starts_with(prefix));
        if is_overridden(name) || (name != "data-dir" && (!is_wanted || origin.is_none())) {
            continue;
        }
        let value = service.value(name);
        let is_in_effect = match origin {
            Some(Origin::File) | None if reads_its_config => value == service.settings.text(name),
            _ => purpose == Purpose::Call && value == own.text(name),
        };
        match flag.kind {
            _ if is_in_effect => {}
            Kind::Strings => {
                taken.extend(service.settings.strings(name).into_iter().map(|value| (name, value)))
            }
            _ => taken.push((name, value)),
        }
    }
    // On a new machine, `ls` reads the directory and the bucket only if no server is named.
    let can_call =
        own.given("etcd-token") || Layout::new(Path::new(&service.value("data-dir"))).token().exists();
    if purpose != Purpose::Reset && can_call && !own.given("etcd-server") {
        let url = local_url(&service.settings).filter(|url| url != own.text("etcd-server"));
        taken.extend(url.map(|url| ("etcd-server", url)));
    }
    taken
}

/// Where this host reaches a server with these settings.
fn local_url(server: &Settings) -> Option<String> {
    let bound =
        server.text("bind-address").parse::<IpAddr>().ok().filter(|address| !address.is_unspecified());
    let port = super::config::port(server, "https-listen-port").ok()?;
    Some(format!("https://{}", SocketAddr::new(bound.unwrap_or(Ipv4Addr::LOCALHOST.into()), port)))
}

/// The variables to take from the service. Credentials for S3 are never mixed from two sources.
fn variables(own: &Settings, environment: &[(String, String)], service: Service) -> Vec<(String, String)> {
    let is_set = |name: &str| environment.iter().any(|(set, _)| set.eq_ignore_ascii_case(name));
    let has_credentials = is_set("AWS_ACCESS_KEY_ID")
        || is_set("AWS_PROFILE")
        || own.origin("etcd-s3-access-key") > Some(Origin::File);
    let is_wanted = |name: &str| {
        ["PG", "SSL_CERT_"].iter().any(|prefix| name.starts_with(prefix))
            || name.to_ascii_uppercase().ends_with("_PROXY")
            || (name.starts_with("AWS_") && !has_credentials)
    };
    service.environment.into_iter().filter(|(name, _)| is_wanted(name) && !is_set(name)).collect()
}
