//! Server selection and health tracking.

use std::sync::Arc;

use tokio::sync::watch;

use super::selection::{Affinity, History, Readiness};
use crate::address::ServerAddress;

/// A server's health.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Health {
    /// Reachable.
    Healthy,
    /// Reachable after a failure, but not yet often enough to be healthy.
    Recovering,
    /// It was never tried.
    Unknown,
    /// Unreachable or reported down. Tried only if all servers are.
    Failed,
}

/// An external health report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    /// Reachable.
    Up,
    /// Down, with the reason. Holds until it is reported up: a hung server still accepts
    /// connections.
    Down(String),
    /// Shutting down. Existing connections may drain; it gets no new ones until it is reported up.
    Leaving,
}

/// One server.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) address: ServerAddress,
    /// In the list; the seed need not be.
    pub(super) listed: bool,
    pub(super) health: Health,
    pub(super) last_error: Option<String>,
    pub(super) failures: u64,
    /// Reported as down.
    down: bool,
    answers: u32,
    /// Connections to it are closed when this changes, or is dropped.
    pub(super) close: watch::Sender<()>,
    /// They are closed at a quiet moment when this changes.
    drain: watch::Sender<()>,
    /// Reported as shutting down.
    pub(super) leaving: bool,
    /// `None` while no tunnel shows it.
    pub(super) readiness: Option<Readiness>,
    /// Its place in this node's affinity; lower is preferred.
    pub(super) score: u64,
    pub(super) history: History,
}

/// All servers; the seed is the first.
#[derive(Debug)]
pub(super) struct Servers {
    pub(super) servers: Vec<Server>,
    pub(super) active: Option<ServerAddress>,
    affinity: Option<Affinity>,
    recover_after: u32,
}

impl Server {
    fn new(address: ServerAddress, listed: bool) -> Self {
        Server {
            address,
            listed,
            health: Health::Unknown,
            last_error: None,
            failures: 0,
            down: false,
            answers: 0,
            close: watch::Sender::new(()),
            drain: watch::Sender::new(()),
            leaving: false,
            readiness: None,
            score: 0,
            history: History::default(),
        }
    }

    fn failed(&mut self, why: String) {
        let was = std::mem::replace(&mut self.health, Health::Failed);
        self.failures += 1;
        self.answers = 0;
        if was != Health::Failed {
            tracing::warn!(server = %self.address, error = %why, "server failed; closing its connections");
            self.close.send_replace(());
        }
        self.last_error = Some(why);
    }

    fn answered(&mut self, recover_after: u32) {
        self.answers = self.answers.saturating_add(1);
        let health = match self.health {
            _ if self.down => return,
            Health::Healthy | Health::Unknown => Health::Healthy,
            Health::Failed | Health::Recovering if self.answers >= recover_after => Health::Healthy,
            Health::Failed | Health::Recovering => Health::Recovering,
        };
        if health == Health::Healthy && self.health == Health::Recovering {
            tracing::info!(server = %self.address, "a server is healthy again");
        }
        self.health = health;
    }

    /// Lower ranks are tried first.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        (self.tier(), self.leaving, self.health, self.score)
    }
}

impl Servers {
    pub(super) fn new(seed: ServerAddress, known: Vec<ServerAddress>, recover_after: u32) -> Self {
        let mut servers =
            Servers { servers: vec![Server::new(seed, false)], active: None, affinity: None, recover_after };
        servers.set(known);
        servers
    }

    /// The list, or only the seed if none is known.
    pub(super) fn list(&self) -> Arc<[ServerAddress]> {
        let listed: Vec<_> = self.servers.iter().filter(|s| s.listed).map(|s| s.address.clone()).collect();
        if listed.is_empty() {
            self.servers.iter().map(|s| s.address.clone()).collect()
        } else {
            listed.into()
        }
    }

    /// Replaces the list; true if it changed.
    pub(super) fn set(&mut self, list: Vec<ServerAddress>) -> bool {
        if list.is_empty() {
            return false;
        }
        let before = self.list();
        let seed = self.servers.first().map(|seed| seed.address.clone());
        self.servers
            .retain(|server| list.contains(&server.address) || Some(&server.address) == seed.as_ref());
        for server in &mut self.servers {
            server.listed = list.contains(&server.address);
        }
        for address in list {
            if self.get(&address).is_none() {
                self.servers.push(Server::new(address, true));
            }
        }
        if self.active.as_ref().and_then(|active| self.get(active)).is_none_or(|active| !active.listed) {
            self.active = None;
        }
        self.update_scores();
        before != self.list()
    }

    pub(super) fn set_affinity(&mut self, affinity: Affinity) {
        self.affinity = Some(affinity);
        self.update_scores();
    }

    fn update_scores(&mut self) {
        let Some(affinity) = &self.affinity else { return };
        for (index, server) in self.servers.iter_mut().enumerate() {
            server.score = affinity.score(&server.address, index == 0);
        }
    }

    /// In dial order: the active server, then by readiness, health and affinity, failed ones last.
    pub(super) fn candidates(&self) -> Vec<ServerAddress> {
        let mut order: Vec<&Server> = self.servers.iter().collect();
        let active = |server: &Server| {
            server.health != Health::Failed && self.active.as_ref() == Some(&server.address)
        };
        order.sort_by_key(|server| (!active(server), server.rank()));
        order.into_iter().map(|server| server.address.clone()).collect()
    }

    /// The servers that need a probe.
    pub(super) fn doubtful(&self) -> Vec<ServerAddress> {
        let doubtful = |server: &&Server| server.health != Health::Healthy && !server.down;
        self.servers.iter().filter(doubtful).map(|server| server.address.clone()).collect()
    }

    /// The close signal for a new connection. `None` if the server is unknown.
    pub(super) fn closer(&self, address: &ServerAddress) -> Option<watch::Receiver<()>> {
        self.get(address).map(|server| server.close.subscribe())
    }

    /// The drain signal for a new connection.
    pub(super) fn drainer(&self, address: &ServerAddress) -> Option<watch::Receiver<()>> {
        self.get(address).map(|server| server.drain.subscribe())
    }

    /// Records a client connection.
    pub(super) fn connected(&mut self, address: &ServerAddress) {
        self.answered(address);
        let failed = self.get(address).is_none_or(|server| server.health == Health::Failed);
        let is_best =
            if failed { self.active().is_none() } else { self.candidates().first() == Some(address) };
        if is_best && self.active.as_ref() != Some(address) {
            self.activate(address);
        }
    }

    /// Makes a server the active one, and drains the others.
    pub(super) fn activate(&mut self, address: &ServerAddress) {
        let previous = self.active.replace(address.clone());
        let reason = match previous.and_then(|previous| self.get_mut(&previous)) {
            None => "none was active",
            Some(previous) if previous.leaving => "the previous one is shutting down",
            Some(previous) if previous.is_ready() => "this node prefers it",
            Some(previous) => {
                previous.history.failovers = previous.history.failovers.saturating_add(1);
                match previous.readiness {
                    Some(Readiness::NotReady) => "the previous one cannot use its datastore",
                    _ => "the previous one is not responding",
                }
            }
        };
        tracing::info!(server = %address, reason, "load balancer switched to this server");
        for other in self.iter().filter(|server| server.address != *address && !server.leaving) {
            other.drain.send_replace(());
        }
    }

    /// Records that a server accepted a connection and never responded. Before the node has joined and has tunnels, that
    /// is the only sign of a hung server.
    pub(super) fn unanswered(&mut self, address: &ServerAddress) {
        if self.list().len() > 1 && self.get(address).is_some_and(|server| server.readiness.is_none()) {
            self.failed(address, "it accepts connections but does not respond".to_owned());
        }
    }

    /// Records a success.
    pub(super) fn answered(&mut self, address: &ServerAddress) {
        let recover_after = self.recover_after;
        if let Some(server) = self.get_mut(address) {
            server.answered(recover_after);
        }
    }

    /// Records a failure.
    pub(super) fn failed(&mut self, address: &ServerAddress, why: String) {
        if let Some(server) = self.get_mut(address) {
            server.failed(why);
        }
    }

    pub(super) fn reported(&mut self, address: &ServerAddress, report: Report) {
        let Some(server) = self.get_mut(address) else { return };
        match report {
            Report::Up => {
                (server.down, server.leaving, server.readiness) = (false, false, None);
                server.health = Health::Healthy;
                if server.listed {
                    self.leave_last_resort();
                }
            }
            Report::Down(why) => {
                (server.down, server.leaving) = (true, false);
                server.failed(why);
            }
            Report::Leaving => {
                (server.down, server.leaving) = (true, true);
                server.health = Health::Failed;
                server.answers = 0;
                server.last_error = Some("it is shutting down".to_owned());
            }
        }
    }

    /// Closes connections that fell back to an unlisted seed while no listed server was up. The
    /// seed may not be an API server, and a client would stay on it forever.
    fn leave_last_resort(&mut self) {
        if let Some(seed) = self.servers.first().filter(|seed| !seed.listed) {
            seed.close.send_replace(());
            self.active.take_if(|active| *active == seed.address);
        }
    }

    /// The active server.
    pub(super) fn active(&self) -> Option<&Server> {
        self.active
            .as_ref()
            .and_then(|active| self.get(active))
            .filter(|server| server.health != Health::Failed)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter()
    }

    pub(super) fn get(&self, address: &ServerAddress) -> Option<&Server> {
        self.servers.iter().find(|server| server.address == *address)
    }

    pub(super) fn get_mut(&mut self, address: &ServerAddress) -> Option<&mut Server> {
        self.servers.iter_mut().find(|server| server.address == *address)
    }
}

impl Server {
    /// Its number of connections.
    pub(super) fn connections(&self) -> usize {
        self.close.receiver_count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(name: &str) -> ServerAddress {
        format!("{name}:6443").parse().unwrap()
    }

    fn list(names: &str) -> Vec<ServerAddress> {
        names.chars().map(|name| address(&name.to_string())).collect()
    }

    fn order(servers: &Servers) -> String {
        servers.candidates().iter().map(ServerAddress::host).collect()
    }

    fn failed(servers: &mut Servers, name: &str) {
        servers.failed(&address(name), "refused".to_owned());
    }

    #[test]
    fn the_active_one_stays_while_it_is_well() {
        let mut servers = Servers::new(address("a"), list("abc"), 3);
        assert_eq!((order(&servers).as_str(), servers.active().is_none()), ("abc", true));
        servers.connected(&address("a"));
        servers.answered(&address("c"));
        failed(&mut servers, "a");
        assert_eq!(order(&servers), "cba", "healthy, unknown, failed");
        servers.connected(&address("c"));
        servers.reported(&address("a"), Report::Up);
        assert_eq!(order(&servers), "cab", "it does not go back");
    }

    #[test]
    fn a_failed_one_must_answer_a_few_times() {
        let mut servers = Servers::new(address("a"), list("ab"), 3);
        failed(&mut servers, "a");
        for (answers, health) in [(1, Health::Recovering), (2, Health::Recovering), (3, Health::Healthy)] {
            servers.answered(&address("a"));
            assert_eq!(servers.get(&address("a")).unwrap().health, health, "{answers}");
        }
        failed(&mut servers, "a");
        servers.answered(&address("a"));
        failed(&mut servers, "a");
        servers.answered(&address("a"));
        assert_eq!(servers.get(&address("a")).unwrap().health, Health::Recovering, "counted anew");
    }

    #[test]
    fn a_report_of_being_down_outweighs_an_open_port() {
        let mut servers = Servers::new(address("a"), list("ab"), 1);
        servers.reported(&address("a"), Report::Down("silent".to_owned()));
        for _ in 0..5 {
            servers.connected(&address("a"));
        }
        assert_eq!(order(&servers), "ba");
        assert_eq!(servers.doubtful(), list("b"));
        servers.reported(&address("a"), Report::Up);
        assert_eq!(order(&servers), "ab");
    }

    #[test]
    fn one_that_leaves_gets_nothing_new_and_keeps_what_it_has() {
        let mut servers = Servers::new(address("a"), list("ab"), 1);
        servers.connected(&address("a"));
        let connection = servers.closer(&address("a")).unwrap();
        servers.reported(&address("a"), Report::Leaving);
        assert_eq!((order(&servers).as_str(), connection.has_changed().unwrap()), ("ba", false));
        failed(&mut servers, "a");
        assert!(!connection.has_changed().unwrap(), "its port is closed, its last answers are on their way");
        servers.reported(&address("a"), Report::Up);
        assert_eq!(servers.doubtful(), list("b"));
    }

    #[test]
    fn a_seed_that_is_not_listed_is_a_last_resort() {
        let mut servers = Servers::new(address("v"), Vec::new(), 3);
        assert_eq!(&*servers.list(), list("v"));
        servers.connected(&address("v"));
        assert!(servers.set(list("ab")));
        assert_eq!((order(&servers).as_str(), &*servers.list()), ("abv", &*list("ab")));
        failed(&mut servers, "a");
        failed(&mut servers, "b");
        assert_eq!(order(&servers), "vab");
        assert!(!servers.set(Vec::new()), "an empty list is no list");
        assert!(!servers.set(list("ab")), "nothing changed");
    }

    #[test]
    fn the_last_resort_is_left_when_a_listed_server_is_back() {
        let mut servers = Servers::new(address("v"), list("ab"), 3);
        failed(&mut servers, "a");
        failed(&mut servers, "b");
        servers.connected(&address("v"));
        let connection = servers.closer(&address("v")).unwrap();
        servers.reported(&address("b"), Report::Up);
        assert_eq!((order(&servers).as_str(), connection.has_changed().unwrap()), ("bva", true));
    }

    #[test]
    fn connections_are_closed_once_when_a_server_fails_or_goes() {
        let mut servers = Servers::new(address("a"), list("ab"), 3);
        let mut a = servers.closer(&address("a")).unwrap();
        let b = servers.closer(&address("b")).unwrap();
        failed(&mut servers, "a");
        assert!(a.has_changed().unwrap());
        a.mark_unchanged();
        failed(&mut servers, "a");
        assert!(!a.has_changed().unwrap(), "those that try a failed server are not disturbed");
        servers.set(list("ac"));
        assert!(b.has_changed().is_err(), "its sender is gone");
        assert!(servers.closer(&address("b")).is_none());
    }
}
