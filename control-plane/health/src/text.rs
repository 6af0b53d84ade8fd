//! The report as text.

use std::net::IpAddr;

use skiff_console::{human_bytes, table};
use skiff_control_plane::supervisor::Role;
use skiff_health::one_line;

use crate::report::{AddonRow, AddonState, Datastore, Health, NodeRow, Report, ServerRow, ServerState};

const UNKNOWN: &str = "unknown";
/// Of problems and of notes. The rest are counted; the JSON form has all.
const MAX_ENTRIES: usize = 20;
/// How long lost commits are shown; the JSON form has older ones too.
const MAX_LOSS_AGE_SECONDS: u64 = 7 * 86_400;

/// The report as `skiff status` prints it.
pub fn page(report: &Report) -> String {
    let local = &report.local;
    let health = match report.health {
        Health::Healthy => "healthy",
        Health::Degraded => "degraded",
        Health::Unavailable => "unavailable",
    };
    let state = if local.running { "running" } else { "stopped" };
    let name = format!("{} {}", local.role, local.name);
    let mut rows =
        vec![("Health", health.to_owned()), ("This host", format!("{}, {state}", name.trim_end()))];
    let certificate = report.certificate.as_ref().map(|first| {
        format!(
            "first to expire in {} days, at {}: {} on {}",
            first.days_left, first.expires_at, first.file, first.host
        )
    });
    let nodes = report.nodes.as_deref().map(nodes);
    let parts = match local.role {
        "agent" => vec![("Certificates", certificate), ("Node", nodes)],
        _ => vec![
            ("Datastore", report.datastore.as_ref().map(datastore)),
            ("Snapshot", snapshot(report)),
            ("Certificates", certificate),
            ("Nodes", nodes),
            ("Add-ons", report.addons.as_deref().map(addons)),
            ("Tolerance", report.failure_tolerance.map(tolerance)),
        ],
    };
    rows.extend(parts.into_iter().map(|(key, text)| (key, text.unwrap_or_else(|| UNKNOWN.to_owned()))));
    for address in report.leaders.iter().flatten().filter(|row| row.name.parse::<IpAddr>().is_ok()) {
        let holders =
            if address.holders.is_empty() { "no server".to_owned() } else { address.holders.join(", ") };
        rows.push(("Virtual IP", format!("{} on {holders}", address.name)));
    }
    let losses = report.datastore.iter().flat_map(|store| &store.lost_commits);
    for loss in losses.filter(|loss| loss.age_seconds < MAX_LOSS_AGE_SECONDS) {
        rows.push(("Lost commits", format!("at {}: {}", loss.detected_at, loss.message)));
    }
    rows.extend(
        report.cluster.iter().map(|cluster| ("Cluster", format!("{}, epoch {}", cluster.id, cluster.epoch))),
    );
    let rows: Vec<[String; 2]> =
        rows.into_iter().map(|(key, text)| [format!("{key}:"), one_line(&text)]).collect();
    let mut page = table::key_values(&rows);
    if !report.servers.is_empty() {
        let header = ["SERVER", "STATE", "ROLE", "LAG", "VERSION", "URL"].map(str::to_owned);
        let rows: Vec<_> = [header].into_iter().chain(report.servers.iter().map(server)).collect();
        page.push_str(&format!("\n{}", table::aligned(&rows)));
    }
    let problems = report.problems.iter().map(|problem| {
        let remedy = problem.remedy.as_ref().map(|remedy| format!("    {}\n", one_line(remedy)));
        format!("  {}\n{}", one_line(&problem.message), remedy.unwrap_or_default())
    });
    let notes = report.nodes.iter().flatten().filter_map(|node| Some((&node.name, node.note.as_ref()?)));
    let notes = notes.map(|(name, note)| format!("  {}\n", one_line(&format!("on {name}: {note}"))));
    page + &section("Problems", problems.collect()) + &section("Notes", notes.collect())
}

fn section(title: &str, mut entries: Vec<String>) -> String {
    if let Some(rest @ 1..) = entries.len().checked_sub(MAX_ENTRIES) {
        entries.truncate(MAX_ENTRIES);
        entries.push(format!("  and {rest} more; -o json lists all\n"));
    }
    if entries.is_empty() { String::new() } else { format!("\n{title}:\n{}", entries.concat()) }
}

fn tolerance(servers: usize) -> String {
    match servers {
        1 => "1 more server may fail".to_owned(),
        _ => format!("{servers} more servers may fail"),
    }
}

fn datastore(store: &Datastore) -> String {
    let mut parts = vec![store.endpoint.clone().unwrap_or_else(|| "embedded etcd".to_owned())];
    parts.extend(store.voters.map(|voters| format!("{voters} voting")));
    match (store.quorum, store.voters) {
        (true, _) => parts.extend(store.leader.iter().map(|leader| format!("leader {leader}"))),
        (false, Some(_)) => parts.push("no quorum".to_owned()),
        (false, None) => parts.push("unavailable".to_owned()),
    }
    parts.extend([format!("revision {}", store.revision), human_bytes(store.size_bytes)]);
    parts.extend(store.alarms.iter().map(|alarm| format!("alarm {alarm}")));
    parts.join(", ")
}

fn snapshot(report: &Report) -> Option<String> {
    let Some(newest) = &report.snapshot else { return report.datastore.as_ref().map(|_| "none".to_owned()) };
    let age = match newest.age_seconds {
        None => newest.created_at.clone(),
        Some(seconds @ 0..120) => format!("{seconds}s ago"),
        Some(seconds @ 120..7200) => format!("{}m ago", seconds / 60),
        Some(seconds @ 7200..172_800) => format!("{}h ago", seconds / 3600),
        Some(seconds) => format!("{}d ago", seconds / 86_400),
    };
    let place =
        if newest.location.starts_with("file:") { format!("on {}", newest.node) } else { "in S3".to_owned() };
    let size = newest.size_bytes.map(|size| format!(", {}", human_bytes(size))).unwrap_or_default();
    Some(format!("{} {place}, {age}{size}", newest.name))
}

fn nodes(nodes: &[NodeRow]) -> String {
    let ready = nodes.iter().filter(|node| node.ready).count();
    match (nodes.len(), nodes.iter().filter(|node| !node.schedulable).count()) {
        (0, _) => "none".to_owned(),
        (all, 0) => format!("{ready} of {all} Ready"),
        (all, cordoned) => format!("{ready} of {all} Ready, {cordoned} cordoned"),
    }
}

fn addons(addons: &[AddonRow]) -> String {
    let ready = addons.iter().filter(|addon| addon.state == AddonState::Ready).count();
    if addons.is_empty() { "none".to_owned() } else { format!("{ready} of {} ready", addons.len()) }
}

fn server(row: &ServerRow) -> [String; 6] {
    let state = match row.state {
        ServerState::Ready => "ready",
        ServerState::NotReady => "not-ready",
        ServerState::Down => "down",
    };
    let roles = [
        (row.leader, "leader"),
        (row.learner, "learner"),
        (row.role == Role::Store, "etcd-only"),
        (row.role == Role::ControlPlane, "control-plane-only"),
    ];
    let roles: Vec<&str> = roles.into_iter().filter(|(has, _)| *has).map(|(_, role)| role).collect();
    let lag = row.lag.map(|lag| lag.to_string()).unwrap_or_default();
    [&row.name, state, &roles.join(","), &lag, row.version.as_deref().unwrap_or_default(), &row.url]
        .map(|cell: &str| if cell.is_empty() { "-".to_owned() } else { one_line(cell) })
}
