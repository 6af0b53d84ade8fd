//! `skiff certificate`: checks and rotates a server's certificates, and rotates the cluster's CAs. K3s:
//! `pkg/cli/cert`.

mod rotate_ca;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use skiff_cluster_health::certificate::{of_node, rfc3339};
use skiff_console::table::{Column, row};
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{CertificateInfo, Checked, DAY, LEAVES, Names, Pki};

use crate::USAGE;
use crate::cli::upkeep::CERTIFICATE;
use crate::cli::{Reader, Settings, client, help};
use crate::server::config::certificate_lifetime;

/// The service of a node's own certificates.
const KUBELET: &str = "kubelet";

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let mut arguments = arguments.peekable();
    if arguments.next_if(|first| first == "rotate-ca").is_some() {
        return rotate_ca::main(arguments);
    }
    let (settings, words) =
        match client::parse(Reader::DataDirOnly, &CERTIFICATE, help::certificate, arguments) {
            Ok(parsed) => parsed,
            Err(code) => return code,
        };
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let done = match words.as_slice() {
        ["check"] => check(&settings),
        ["rotate"] => rotate(&settings),
        _ => {
            eprint!("{}", help::certificate());
            return ExitCode::from(USAGE);
        }
    };
    match done {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("skiff certificate: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// The PKI in the data directory. SANs are taken from the existing certificates.
fn pki(settings: &Settings) -> Result<Pki, String> {
    let tls = Layout::new(Path::new(settings.text("data-dir"))).tls();
    let pki = Pki::new(tls, Names::default());
    if !pki.has_authorities() {
        return Err(format!(
            "no CA certificates found in {}: set --data-dir to the data directory of a server that has started once",
            pki.dir().display()
        ));
    }
    Ok(pki)
}

/// The services in `--service`, under Skiff's names; an unknown name is an error.
fn services(settings: &Settings) -> Result<Vec<String>, String> {
    let mut known: Vec<&str> = LEAVES.iter().map(|leaf| leaf.service).chain([KUBELET]).collect();
    known.sort_unstable();
    known.dedup();
    let own_name = |name: &String| match name.as_str() {
        "k3s-controller" => Ok("skiff-controller".to_owned()),
        // K3s's certificate of port 6443.
        "k3s-server" => Ok("api-server".to_owned()),
        name if known.contains(&name) => Ok(name.to_owned()),
        wrong => Err(format!("--service: unknown service {wrong:?}; expected one of {}", known.join(", "))),
    };
    settings.list("service").iter().map(own_name).collect()
}

fn rotate(settings: &Settings) -> Result<String, String> {
    let services = services(settings)?;
    if services.iter().any(|name| name == KUBELET) {
        eprintln!("skiff certificate: --service {KUBELET} has no effect: a node renews its own certificates");
        if services.iter().all(|name| name == KUBELET) {
            return Ok(String::new());
        }
    }
    let pki = pki(settings)?.with_lifetime(certificate_lifetime(settings)?);
    let renewed = pki.rotate_keeping_names(SystemTime::now(), &services)?;
    let mut page = String::new();
    for path in renewed {
        page.push_str(&format!("{path}: rotated\n"));
    }
    page.push_str("A running server uses the new certificates for new connections.\n");
    Ok(page)
}

/// The certificates of the services in `--service`. Without it, those of the server, or else of the agent.
fn selected(settings: &Settings) -> Result<Vec<Checked>, String> {
    let only = services(settings)?;
    let is_selected = |service: &str| only.iter().any(|name| name == service);
    let node = || of_node(Path::new(settings.text("data-dir")));
    let pki = match pki(settings) {
        Ok(pki) => pki,
        Err(problem) if !only.is_empty() && !is_selected(KUBELET) => return Err(problem),
        Err(problem) => return Some(node()?).filter(|files| !files.is_empty()).ok_or(problem),
    };
    let mut checked = pki.check()?;
    checked.retain(|checked| {
        let leaf = LEAVES.iter().find(|leaf| checked.file.strip_suffix(".crt") == Some(leaf.path));
        only.is_empty() || leaf.is_some_and(|leaf| is_selected(leaf.service))
    });
    if is_selected(KUBELET) {
        checked.extend(node()?);
    }
    Ok(checked)
}

fn check(settings: &Settings) -> Result<String, String> {
    let checked = selected(settings)?;
    let now = SystemTime::now();
    let page = match settings.text("output") {
        "table" => table(&checked, now),
        "json" => format!("{:#}\n", as_json(&checked, now)),
        "yaml" => yaml(&checked, now),
        _ => text(&checked, now),
    };
    let days = u32::try_from(settings.int("days")).map_err(|_| "--days is out of range".to_owned())?;
    let ending: Vec<&str> = checked
        .iter()
        .filter(|c| days > 0 && c.facts.iter().any(|facts| facts.ends_within(now, DAY * days)))
        .map(|c| c.file.as_str())
        .collect();
    match ending.is_empty() {
        true => Ok(page),
        false => Err(format!("certificates expire within {days} days: {}\n{page}", ending.join(", "))),
    }
}

/// A certificate's status.
fn status(facts: &CertificateInfo, now: SystemTime) -> &'static str {
    match () {
        () if facts.not_after <= now => "EXPIRED",
        () if facts.not_before > now => "NOT YET VALID",
        // CAs are not renewed automatically, but deserve a warning just as early.
        () if facts.is_due(now) => "WARNING",
        () => "OK",
    }
}

fn days_left(facts: &CertificateInfo, now: SystemTime) -> u64 {
    facts.not_after.duration_since(now).unwrap_or(Duration::ZERO).as_secs() / DAY.as_secs()
}

fn each(checked: &[Checked]) -> impl Iterator<Item = (&str, &CertificateInfo)> {
    checked.iter().flat_map(|c| c.facts.iter().map(|facts| (c.file.as_str(), facts)))
}

fn text(checked: &[Checked], now: SystemTime) -> String {
    each(checked)
        .map(|(file, facts)| {
            format!(
                "{file}: certificate {} ({}) is {}: expires at {}, in {} days\n",
                facts.subject,
                facts.usage_text(),
                status(facts, now),
                rfc3339(facts.not_after),
                days_left(facts, now)
            )
        })
        .collect()
}

fn table(checked: &[Checked], now: SystemTime) -> String {
    let columns = [32, 44, 22, 22].map(Column::left);
    let mut page = row(&columns, &[&"FILENAME", &"SUBJECT", &"USAGES", &"EXPIRES", &"STATUS"]);
    for (file, facts) in each(checked) {
        page.push_str(&row(
            &columns,
            &[&file, &facts.subject, &facts.usage_text(), &rfc3339(facts.not_after), &status(facts, now)],
        ));
    }
    page
}

fn as_json(checked: &[Checked], now: SystemTime) -> Value {
    let entries = each(checked).map(|(file, facts)| {
        json!({
            "filename": file,
            "subject": facts.subject,
            "usages": facts.usage_text(),
            "expiryTime": rfc3339(facts.not_after),
            "residualDays": days_left(facts, now),
            "status": status(facts, now),
        })
    });
    json!({ "certificates": entries.collect::<Vec<_>>() })
}

fn yaml(checked: &[Checked], now: SystemTime) -> String {
    let mut page = "certificates:\n".to_owned();
    for (file, facts) in each(checked) {
        // JSON strings are valid YAML.
        page.push_str(&format!(
            "- filename: {}\n  subject: {}\n  usages: {}\n  expiryTime: {}\n  residualDays: {}\n  status: {}\n",
            json!(file),
            json!(facts.subject),
            json!(facts.usage_text()),
            json!(rfc3339(facts.not_after)),
            days_left(facts, now),
            json!(status(facts, now)),
        ));
    }
    page
}
