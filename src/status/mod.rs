//! `skiff status`: the health of a cluster, with an exit code for scripts. K3s has no counterpart; it covers
//! `etcdctl endpoint status`, `certificate check`, `etcd-snapshot ls` and `kubectl get nodes`.
//!
//! The command asks every server itself, with this host's client certificate, so it needs neither a quorum nor
//! the local server. [`host`] reads the data directory, [`probe`] asks the servers, [`objects`] reads nodes and
//! add-ons, and [`assess`] makes the [`report`] of it all. Faults that only a running process knows come from
//! [`skiff_health`]: a server's with its status, and a node's through its tunnels.

mod assess;
mod host;
mod objects;
mod probe;
mod report;
mod text;

use std::process::ExitCode;
use std::time::SystemTime;

use serde_json::json;

use self::assess::{Observed, Policy};
use self::host::Host;
use self::report::{Area, Health, Report};
use crate::cli::status::STATUS;
use crate::cli::{Settings, client, help};
use crate::remote;
use crate::util::output;

/// Exit codes; 2 is a usage error.
const DEGRADED: u8 = 1;
const UNAVAILABLE: u8 = 3;
const UNKNOWN: u8 = 4;

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let settings = match client::parse_flags(&STATUS, help::status, arguments) {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let policy = match policy(&settings) {
        Ok(policy) => policy,
        Err(problem) => return client::usage_error(&STATUS, &problem),
    };
    let is_json = settings.text("output") == "json";
    let observed = Host::read(&settings).and_then(|host| remote::wait_for(observe(host, &settings)));
    let now = SystemTime::now();
    let (page, code) = match observed.map(|observed| assess::report(&observed, &policy, now)) {
        Ok(report) if is_json => (format!("{:#}\n", json!(report)), exit_code(&report)),
        Ok(report) => (text::page(&report), exit_code(&report)),
        Err(error) => {
            eprintln!("{}: {error}", STATUS.command);
            let page = is_json.then(|| format!("{:#}\n", json!({ "health": "unknown", "error": error })));
            (page.unwrap_or_default(), UNKNOWN)
        }
    };
    // The exit code is the result, also where nobody reads the page.
    let _ = output::print(&page);
    ExitCode::from(code)
}

fn exit_code(report: &Report) -> u8 {
    match report.health {
        Health::Healthy => 0,
        Health::Degraded => DEGRADED,
        Health::Unavailable => UNAVAILABLE,
    }
}

fn policy(settings: &Settings) -> Result<Policy, String> {
    let area = |name: &String| {
        Area::ALL.into_iter().find(|area| area.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            format!(
                "--check: unknown area {name:?}; expected one of {}",
                Area::ALL.map(Area::name).join(", ")
            )
        })
    };
    if settings.duration("timeout").is_zero() {
        return Err("--timeout must be greater than zero".to_owned());
    }
    host::given_server(settings)?;
    Ok(Policy {
        areas: settings.list("check").iter().map(area).collect::<Result<_, _>>()?,
        ignored: settings.list("ignore"),
        max_snapshot_age: Some(settings.duration("max-snapshot-age")).filter(|age| !age.is_zero()),
    })
}

async fn observe(host: Host, settings: &Settings) -> Result<Observed, String> {
    let connector = probe::Connector { tls: host.tls.clone(), timeout: settings.duration("timeout") };
    let servers = probe::servers(&host.local, &connector).await;
    let api = servers.iter().find(|server| server.serves_api()).map(|server| connector.to(&server.url));
    let tunnels = probe::tunnels(&servers, &connector).await;
    let (nodes, addons) = match (&api, host.local.is_agent) {
        (None, _) => (None, None),
        (Some(api), true) => (Some(objects::own_node(api, &host.local.name).await), None),
        (Some(api), false) => {
            let (nodes, addons) = tokio::join!(objects::nodes(api), objects::addons(api));
            (Some(nodes), Some(addons))
        }
    };
    Ok(Observed { local: host.local, servers, tunnels, nodes, addons })
}
