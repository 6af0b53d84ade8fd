//! Turns what was observed into a report, and decides what counts as a problem.

mod control_plane;
mod nodes;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use chrono::DateTime;
use skiff_control_plane::identity::ClusterIdentity;
use skiff_control_plane::pki::DAY;
use skiff_control_plane::snapshots::SnapshotFile;
use skiff_control_plane::startup::QUORUM_REMEDY;
use skiff_control_plane::supervisor::Role;
use skiff_control_plane::supervisor::status::{EMBEDDED, EXTERNAL_ETCD, ServerStatus, Validity};

use crate::certificate::rfc3339;
use crate::host::Local;
use crate::probe::{Server, Tunnels};
use crate::report::{
    AddonRow, AddonState, Area, Certificate, Datastore, Health, LocalRow, LossRow, NodeRow, Problem, Report,
    ServerRow, ServerState, Snapshot,
};

/// In revisions. The servers are not asked at the same instant, so a busy cluster always shows some lag.
const MAX_LAG: i64 = 5000;
/// A CA is a problem this long before it expires, or in the last third of a shorter lifetime. Other certificates
/// are renewed at that time, and are a problem once half of it has passed.
const CA_NOTICE: Duration = Duration::from_secs(120 * DAY.as_secs());

/// What the host and the servers have told. Nodes and add-ons are `None` if nobody was asked.
pub(crate) struct Observed {
    pub(crate) local: Local,
    pub(crate) servers: Vec<Server>,
    pub(crate) tunnels: Tunnels,
    pub(crate) nodes: Option<Result<Vec<NodeRow>, String>>,
    pub(crate) addons: Option<Result<Vec<AddonRow>, String>>,
}

/// Which problems are reported.
#[derive(Default)]
pub struct Policy {
    /// Empty for all.
    pub areas: Vec<Area>,
    /// Names of servers, nodes and add-ons.
    pub ignored: Vec<String>,
    /// The age at which the newest snapshot is a problem.
    pub max_snapshot_age: Option<Duration>,
}

impl Policy {
    /// A status that could not be read may hide a problem of any area, so it counts in one that is checked.
    fn area_of_unread_status(&self) -> Area {
        Area::ALL.into_iter().find(|area| self.areas.contains(area)).unwrap_or(Area::Servers)
    }
}

struct Assessment<'a> {
    observed: &'a Observed,
    policy: &'a Policy,
    now: SystemTime,
    /// The status of the server that is most up to date.
    newest: Option<&'a ServerStatus>,
    is_available: bool,
    problems: Vec<Problem>,
}

pub(crate) fn report(observed: &Observed, policy: &Policy, now: SystemTime) -> Report {
    let Observed { local, servers, .. } = observed;
    let newest = servers.iter().filter_map(|server| Some((server.is_ready(), server.status()?)));
    let newest =
        newest.max_by_key(|(is_ready, status)| (*is_ready, status.revision)).map(|(_, status)| status);
    let is_available = servers.iter().any(Server::serves_api);
    let mut assessment = Assessment { observed, policy, now, newest, is_available, problems: Vec::new() };
    let (rows, datastore) = (assessment.servers(), assessment.datastore());
    let cluster = assessment.cluster(&rows);
    assessment.server_faults();
    let (leaders, failure_tolerance) = (assessment.leaders(), assessment.failure_tolerance());
    let (snapshot, certificate) = (assessment.snapshot(), assessment.certificate());
    let (nodes, addons) = (assessment.nodes(), assessment.addons());
    let answers_locally = servers.iter().any(|s| Some(&s.url) == local.url.as_ref() && s.answer.is_ok());
    Report {
        health: match (is_available, assessment.problems.is_empty()) {
            (false, _) => Health::Unavailable,
            (true, false) => Health::Degraded,
            (true, true) => Health::Healthy,
        },
        problems: assessment.problems,
        local: LocalRow {
            role: if local.is_agent { "agent" } else { "server" },
            name: local.name.clone(),
            running: local.is_running || answers_locally,
            version: skiff_kubelet::VERSION,
        },
        datastore,
        servers: rows,
        snapshot,
        certificate,
        nodes,
        addons,
        failure_tolerance,
        leaders,
        cluster,
    }
}

impl Assessment<'_> {
    fn problem(&mut self, area: Area, name: Option<&str>, message: String) {
        self.problem_with(area, name, message, None);
    }

    /// Adds a problem unless the policy leaves it out. Those that explain an outage always count.
    fn problem_with(&mut self, area: Area, name: Option<&str>, message: String, remedy: Option<String>) {
        let Policy { areas, ignored, .. } = self.policy;
        let counts =
            (areas.is_empty() || areas.contains(&area)) && ignored.iter().all(|n| Some(&**n) != name);
        if counts || (!self.is_available && matches!(area, Area::Servers | Area::Datastore)) {
            self.problems.push(Problem { area, name: name.map(str::to_owned), message, remedy });
        }
    }

    fn servers(&mut self) -> Vec<ServerRow> {
        let Observed { local, servers, .. } = self.observed;
        if servers.is_empty() {
            self.problem(Area::Servers, None, "no server is known: name one with --server".to_owned());
        }
        if local.url.is_some()
            && !local.name.is_empty()
            && !servers
                .iter()
                .any(|server| server.peer.name == local.name || Some(&server.url) == local.url.as_ref())
        {
            let message = format!("server {} on this host is not part of the cluster", local.name);
            let remedy = "If it was removed, restart it to join again, or uninstall it.".to_owned();
            self.problem_with(Area::Servers, Some(&local.name), message, Some(remedy));
        }
        let rows: Vec<ServerRow> = servers.iter().map(|server| self.server_row(server)).collect();
        for row in &rows {
            let (is_local, error) =
                (Some(&row.url) == local.url.as_ref(), row.error.as_deref().unwrap_or(""));
            let state = match row.state {
                ServerState::Down if is_local && !local.is_running => {
                    "is not running on this host".to_owned()
                }
                ServerState::Down if is_local => {
                    format!("runs but does not answer; it may be waiting for the datastore: {error}")
                }
                ServerState::Down => format!("is down: {error}"),
                ServerState::NotReady => format!("is not ready: {error}"),
                ServerState::Ready if row.learner => "is a learner, and does not vote yet".to_owned(),
                ServerState::Ready => match row.lag.filter(|lag| *lag > MAX_LAG) {
                    Some(lag) => format!("lags by {lag} revisions"),
                    None => continue,
                },
            };
            // A removal needs a quorum, and an agent knows the servers only by address.
            let is_removable =
                row.state == ServerState::Down && !is_local && !local.is_agent && self.has_quorum();
            let remedy = is_removable
                .then(|| format!("Start it or, if it is gone for good, run: skiff node delete {}", row.name));
            // A server that starts without a quorum serves no status.
            let awaits_quorum = is_local
                && local.is_running
                && self.newest.is_none()
                && servers.iter().filter(|server| server.is_voter()).count() > 1;
            let remedy = remedy.or_else(|| awaits_quorum.then(|| QUORUM_REMEDY.to_owned()));
            self.problem_with(Area::Servers, Some(&row.name), format!("server {} {state}", row.name), remedy);
        }
        if local.is_agent && !rows.is_empty() && rows.iter().all(|row| row.state == ServerState::Down) {
            let remedy =
                "If the servers' addresses have changed, restart this agent with a new one as --server.";
            self.problem_with(Area::Servers, None, "no server answers".to_owned(), Some(remedy.to_owned()));
        }
        if !self.is_available && servers.iter().any(Server::is_ready) {
            self.problem(Area::Servers, None, "no server that is ready runs an API server".to_owned());
        }
        rows
    }

    fn server_row(&self, server: &Server) -> ServerRow {
        let (state, error) = match &server.answer {
            Ok(answer) if answer.unready.is_none() => (ServerState::Ready, None),
            Ok(answer) => (ServerState::NotReady, answer.unready.clone()),
            Err(error) => (ServerState::Down, Some(error.clone())),
        };
        // The others have no copy of the data that could lag.
        let replica = server.status().filter(|status| {
            server.peer.role != Role::ControlPlane && status.description.datastore != EXTERNAL_ETCD
        });
        ServerRow {
            name: server.peer.name.clone(),
            url: server.url.clone(),
            state,
            version: server.answer.as_ref().ok().and_then(|answer| answer.version.clone()),
            role: server.peer.role,
            leader: server.peer.leader && self.has_quorum(),
            learner: server.peer.learner,
            lag: replica
                .zip(self.newest)
                .map(|(own, newest)| newest.revision.saturating_sub(own.revision).max(0)),
            error,
            cluster: server.status().and_then(|status| status.cluster.clone()),
        }
    }

    /// This host's cluster, in the latest epoch that a server reports.
    fn cluster(&mut self, rows: &[ServerRow]) -> Option<ClusterIdentity> {
        let mut own = self.observed.local.cluster.as_ref().or_else(|| self.newest?.cluster.as_ref())?.clone();
        for (row, cluster) in rows.iter().filter_map(|row| Some((row, row.cluster.as_ref()?))) {
            if cluster.id == own.id {
                own.epoch = own.epoch.max(cluster.epoch);
                continue;
            }
            let message =
                format!("server {} at {} serves cluster {}, not {}", row.name, row.url, cluster.id, own.id);
            let remedy = "Stop the servers of the wrong cluster. To join one to the other, rename server in its data \
                          directory, and start it with the right --server or --datastore-endpoint.";
            self.problem_with(
                self.policy.area_of_unread_status(),
                Some(&row.name),
                message,
                Some(remedy.to_owned()),
            );
        }
        Some(own)
    }

    fn has_quorum(&self) -> bool {
        self.observed
            .servers
            .iter()
            .any(|server| server.answer.as_ref().is_ok_and(|answer| answer.has_datastore))
    }

    fn datastore(&mut self) -> Option<Datastore> {
        let (newest, servers, quorum) = (self.newest?, &self.observed.servers, self.has_quorum());
        let is_embedded = newest.description.datastore == EMBEDDED;
        let voters = || servers.iter().filter(|server| server.is_voter());
        if !quorum {
            let message = match is_embedded {
                true => format!(
                    "etcd has no quorum: {} of {} voting members answer, and it needs {}",
                    voters().filter(|server| server.answer.is_ok()).count(),
                    voters().count(),
                    voters().count() / 2 + 1
                ),
                false => "no server can read from the datastore".to_owned(),
            };
            let remedy = is_embedded.then(|| QUORUM_REMEDY.to_owned());
            self.problem_with(Area::Datastore, None, message, remedy);
        }
        // An alarm has no revision, so the newest status may lack it.
        let current =
            servers.iter().filter(|server| server.is_ready()).filter_map(Server::status).chain([newest]);
        let alarms: BTreeSet<&String> = current.flat_map(|status| &status.alarms).collect();
        for alarm in &alarms {
            let message = format!("the alarm {alarm} is active, and refuses writes");
            self.problem_with(Area::Datastore, None, message, alarm_remedy(alarm, servers));
        }
        for server @ Server { peer, .. } in servers {
            for error in server.status().iter().flat_map(|status| &status.errors) {
                self.problem(Area::Datastore, Some(&peer.name), format!("on {}: {error}", peer.name));
            }
        }
        let leader = servers.iter().find(|server| server.peer.leader && quorum);
        let losses = newest.lost_commits.iter().map(|loss| LossRow {
            detected_at: rfc3339(loss.time),
            age_seconds: self.now.duration_since(loss.time).unwrap_or_default().as_secs(),
            kept_revision: loss.kept_revision,
            served_revision: loss.served_revision,
            resumed_revision: loss.resumed_revision,
            message: loss.message.clone(),
        });
        Some(Datastore {
            kind: newest.description.datastore.clone(),
            endpoint: newest.description.endpoint.clone(),
            leader: leader.map(|server| server.peer.name.clone()),
            revision: newest.revision,
            size_bytes: newest.size.try_into().unwrap_or(0),
            voters: is_embedded.then(|| voters().count()),
            quorum,
            alarms: alarms.into_iter().cloned().collect(),
            lost_commits: losses.collect(),
        })
    }

    fn snapshot(&mut self) -> Option<Snapshot> {
        let newest = self.newest?;
        let (good, now) = (newest.snapshot.as_ref(), self.now);
        let age = |file: &SnapshotFile| {
            let created = DateTime::parse_from_rfc3339(&file.status.creation_time).ok()?;
            Some(now.duration_since(created.into()).unwrap_or_default())
        };
        if let Some(failed) = &newest.failed_snapshot
            && good.is_none_or(|good| good.status.creation_time <= failed.status.creation_time)
        {
            let why = failed.status.error.as_ref().map_or("", |error| &error.message);
            let (node, time) = (&failed.spec.node_name, &failed.status.creation_time);
            self.problem(
                Area::Snapshots,
                Some(node),
                format!("the snapshot of {node} at {time} failed: {why}"),
            );
        }
        if self.policy.max_snapshot_age.is_some_and(|max| good.and_then(age).is_none_or(|age| age > max)) {
            self.problem(Area::Snapshots, None, "no snapshot is newer than --max-snapshot-age".to_owned());
        }
        good.map(|file| Snapshot {
            name: file.spec.snapshot_name.clone(),
            node: file.spec.node_name.clone(),
            location: file.spec.location.clone(),
            created_at: file.status.creation_time.clone(),
            age_seconds: age(file).map(|age| age.as_secs()),
            size_bytes: file.status.size.parse().ok(),
        })
    }

    fn certificate(&mut self) -> Option<Certificate> {
        let (Observed { local, servers, .. }, now) = (self.observed, self.now);
        let others = servers.iter().filter(|server| server.peer.name != local.name);
        let others = others.filter_map(|server| Some((&server.peer.name, &server.status()?.certificates)));
        let hosts: Vec<_> = [(&local.name, &local.certificates)].into_iter().chain(others).collect();
        for (host, certificates) in &hosts {
            let faults = certificates.iter().filter_map(|c| Some((c, certificate_fault(c, now)?)));
            if let Some((first, fault)) = faults.min_by_key(|(certificate, _)| certificate.not_after) {
                self.problem(Area::Certificates, Some(host), format!("{} on {host} {fault}", first.file));
            }
        }
        let all = hosts.iter().flat_map(|(host, certificates)| certificates.iter().map(move |c| (*host, c)));
        all.min_by_key(|(_, certificate)| certificate.not_after).map(|(host, first)| Certificate {
            host: host.clone(),
            file: first.file.clone(),
            expires_at: rfc3339(first.not_after),
            days_left: first.not_after.duration_since(now).unwrap_or_default().as_secs() / DAY.as_secs(),
        })
    }

    /// A list, or a problem if reading it failed.
    fn listed<T: Clone>(&mut self, area: Area, read: Option<&Result<Vec<T>, String>>) -> Option<Vec<T>> {
        let failed =
            |error: &String| self.problem(area, None, format!("failed to list {}: {error}", area.name()));
        read?.clone().inspect_err(failed).ok()
    }

    fn addons(&mut self) -> Option<Vec<AddonRow>> {
        let addons = self.listed(Area::Addons, self.observed.addons.as_ref())?;
        for AddonRow { name, kind, state, message } in &addons {
            let state = match state {
                AddonState::Ready => continue,
                AddonState::Pending => "is pending",
                AddonState::Failed => "has failed",
            };
            self.problem(
                Area::Addons,
                Some(name),
                with_cause(format!("{kind} {name} {state}"), message.as_deref()),
            );
        }
        Some(addons)
    }
}

/// `None` unless a server's own member has the alarm.
fn alarm_remedy(alarm: &str, servers: &[Server]) -> Option<String> {
    let affected = servers.iter().filter(|server| {
        server.peer.member
            && server.status().is_some_and(|status| status.own_alarms.iter().any(|own| own == alarm))
    });
    let names: Vec<&str> = affected.map(|server| server.peer.name.as_str()).collect();
    match alarm {
        _ if names.is_empty() => None,
        "NOSPACE" => Some(format!(
            "Free disk space on {}. If the quota is exceeded instead, raise --etcd-arg quota-backend-bytes and \
             disarm the alarm.",
            names.join(", ")
        )),
        "CORRUPT" => Some(format!(
            "Stop {}, disarm the alarm, and run: skiff node delete {}",
            names.join(", "),
            names.join(" ")
        )),
        _ => None,
    }
}

fn with_cause(problem: String, cause: Option<&str>) -> String {
    match cause {
        Some(cause) => format!("{problem}: {cause}"),
        None => problem,
    }
}

fn certificate_fault(certificate: &Validity, now: SystemTime) -> Option<String> {
    let Validity { not_before, not_after, is_ca, .. } = *certificate;
    let notice = CA_NOTICE.min(not_after.duration_since(not_before).unwrap_or_default() / 3);
    let end = rfc3339(not_after);
    match not_after.duration_since(now) {
        Err(_) => Some(format!("expired at {end}")),
        Ok(_) if not_before > now => {
            Some(format!("is not valid before {}: check the clocks", rfc3339(not_before)))
        }
        Ok(left) if is_ca && left < notice => {
            Some(format!("expires at {end}: run skiff certificate rotate-ca"))
        }
        Ok(left) if left < notice / 2 => Some(format!("expires at {end}, and has not been renewed")),
        Ok(_) => None,
    }
}

#[cfg(test)]
mod tests;
