//! `skiff status`: the health of a cluster, with an exit code for scripts. K3s has no counterpart; it covers
//! `etcdctl endpoint status`, `certificate check`, `etcd-snapshot ls` and `kubectl get nodes`.

use std::path::Path;
use std::process::ExitCode;

use serde_json::json;
use skiff_cluster_health::{Area, Health, Host, Policy, Report};
use skiff_control_plane::join::ServerUrl;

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
    let (page, code) = match check(&settings, &policy) {
        Ok(report) if is_json => (format!("{:#}\n", json!(report)), exit_code(&report)),
        Ok(report) => (skiff_cluster_health::page(&report), exit_code(&report)),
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
    given_server(settings)?;
    Ok(Policy {
        areas: settings.list("check").iter().map(area).collect::<Result<_, _>>()?,
        ignored: settings.list("ignore"),
        max_snapshot_age: Some(settings.duration("max-snapshot-age")).filter(|age| !age.is_zero()),
    })
}

/// The validated `--server`.
fn given_server(settings: &Settings) -> Result<Option<String>, String> {
    let text = Some(settings.text("server")).filter(|text| !text.is_empty());
    let url = text.map(ServerUrl::parse).transpose().map_err(|problem| format!("--server: {problem}"))?;
    Ok(url.map(|url| url.to_string()))
}

fn check(settings: &Settings, policy: &Policy) -> Result<Report, String> {
    let warn = |warning: &str| eprintln!("{}: {warning}", STATUS.command);
    let host = Host::read(Path::new(settings.text("data-dir")), given_server(settings)?, warn)?;
    remote::wait_for(async {
        Ok(skiff_cluster_health::check(host, policy, settings.duration("timeout")).await)
    })
}
