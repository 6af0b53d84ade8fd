//! What the servers' readiness does not show: their components' faults, leaders, and the failure tolerance.

use std::collections::BTreeMap;

use super::{Assessment, EMBEDDED};
use crate::probe::Server;
use crate::report::{Area, LeaderRow};

impl Assessment<'_> {
    pub(super) fn server_faults(&mut self) {
        for server in &self.observed.servers {
            let name = &server.peer.name;
            // One that is not ready has been reported.
            if let Ok(answer) = &server.answer
                && let (Some(error), None) = (&answer.status_error, &answer.unready)
            {
                let message = format!("failed to read the status of server {name}: {error}");
                self.problem(self.policy.area_of_unread_status(), Some(name), message);
            }
            for fault in server.status().iter().flat_map(|status| &status.faults) {
                match Area::from(fault.area) {
                    Area::Nodes => {}
                    area => self.problem(area, Some(name), format!("on {name}: {}", fault.message)),
                }
            }
        }
        for (name, health) in &self.observed.tunnels {
            if health.as_ref().is_ok_and(|health| health.server_has_fault) {
                let remedy = Some("Run skiff status on a server.".to_owned());
                self.problem_with(Area::Servers, Some(name), format!("server {name} has a fault"), remedy);
            }
        }
    }

    /// `None` in an outage, and while a server that does not report its elections may be a leader.
    pub(super) fn leaders(&mut self) -> Option<Vec<LeaderRow>> {
        if !self.is_available {
            return None;
        }
        let mut elections: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
        for server in self.observed.servers.iter().filter(|server| server.answer.is_ok()) {
            for election in server.status()?.elections.as_ref()? {
                let holders = elections.entry((election.kind.as_str(), election.name.as_str())).or_default();
                holders.extend(election.is_leader.then(|| server.peer.name.clone()));
            }
        }
        let mut rows = Vec::new();
        for ((kind, name), holders) in elections {
            let message = match holders.len() {
                0 => Some(format!("no server holds the {kind} {name}")),
                1 => None,
                _ => Some(format!("several servers hold the {kind} {name}: {}", holders.join(", "))),
            };
            if let Some(message) = message {
                let remedy = Some("If this outlasts a failover, see the servers' logs.".to_owned());
                self.problem_with(Area::Servers, Some(name), message, remedy);
            }
            rows.push(LeaderRow { kind: kind.to_owned(), name: name.to_owned(), holders });
        }
        Some(rows)
    }

    /// How many more servers may fail, whichever they are, with an API server and a quorum left. An external
    /// datastore is assumed to stay.
    pub(super) fn failure_tolerance(&self) -> Option<usize> {
        let is_embedded = self.newest?.description.datastore == EMBEDDED;
        let servers = || self.observed.servers.iter();
        let spare =
            servers().filter(|server| server.serves_api() && stores_writes(server)).count().saturating_sub(1);
        if !is_embedded {
            return Some(spare);
        }
        let quorum = servers().filter(|server| server.is_voter()).count() / 2 + 1;
        let voters = servers().filter(|server| server.is_voter() && stores_writes(server));
        Some(spare.min(voters.count().saturating_sub(quorum)))
    }
}

/// A server whose disk is full or failing may still serve reads, but cannot stand in for another.
fn stores_writes(server: &Server) -> bool {
    server.answer.as_ref().is_ok_and(|answer| answer.has_datastore && answer.status_error.is_none())
        && server.status().is_none_or(|status| status.errors.is_empty())
}
