//! When the balancer moves to another server although connections to the active one still succeed.
//!
//! Servers are compared, never judged alone. A server that is better than the active one becomes a *candidate*, and takes
//! over once it answers a heartbeat that was sent [`SETTLE_TIME`] later. So what hits all servers alike, such as an
//! election or this node's own slow link, moves nothing.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use tokio::time::Instant;

use super::servers::{Health, Server, Servers};
use crate::address::ServerAddress;

/// Longer than the servers differ in noticing the start or the end of an election.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long a server must be ready again before its own node returns to it.
const OWN_HOLD_DOWN: Duration = Duration::from_secs(10);
/// The same for other nodes, which return over a further [`HOLD_DOWN_SPREAD_SECONDS`].
const HOLD_DOWN: Duration = Duration::from_secs(15);
const HOLD_DOWN_SPREAD_SECONDS: u64 = 30;
/// The hold-down doubles with each further failover from a server, at most this often.
const MAX_DOUBLINGS: u32 = 4;
/// A server's failovers are forgotten once it has been ready for this long.
const STABLE_AFTER: Duration = Duration::from_secs(15 * 60);

/// Which of several ready servers a node uses.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Affinity {
    /// One chosen by rendezvous hashing of this node name, which spreads the nodes over the servers.
    Spread(String),
    /// The seed, which is this node's own server; otherwise as [`Affinity::Spread`].
    Seed(String),
}

/// What a server's tunnel shows of it, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Readiness {
    Ready,
    /// It announces that it cannot use its datastore.
    NotReady,
    /// A heartbeat is overdue.
    Unresponsive,
}

/// A server's recent history.
#[derive(Debug, Default)]
pub(super) struct History {
    /// `None` while it is failed or not ready.
    ready_since: Option<Instant>,
    was_unready: bool,
    /// How often it was left because of a fault.
    pub(super) failovers: u32,
    candidate_since: Option<Instant>,
}

impl Affinity {
    /// Lower is preferred; 0 is the node's own server.
    pub(super) fn score(&self, server: &ServerAddress, is_seed: bool) -> u64 {
        match self {
            Affinity::Seed(_) if is_seed => 0,
            Affinity::Seed(node) | Affinity::Spread(node) => {
                let mut hasher = DefaultHasher::new();
                (node, server).hash(&mut hasher);
                hasher.finish()
            }
        }
    }
}

impl Server {
    /// Lower is better.
    pub(super) fn tier(&self) -> (bool, bool, Readiness) {
        (self.health == Health::Failed, !self.listed, self.readiness.unwrap_or(Readiness::Ready))
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.tier(), (false, _, Readiness::Ready))
    }

    /// Updates its history; returns whether it has been ready for long enough to be worth leaving a ready server for.
    fn is_stable(&mut self, now: Instant) -> bool {
        if !self.is_ready() {
            (self.history.ready_since, self.history.was_unready) = (None, true);
            return false;
        }
        let ready_for = now - *self.history.ready_since.get_or_insert(now);
        if ready_for >= STABLE_AFTER {
            self.history.failovers = 0;
        }
        let hold_down = match self.score {
            0 => OWN_HOLD_DOWN,
            score => HOLD_DOWN + Duration::from_secs(score % HOLD_DOWN_SPREAD_SECONDS),
        };
        let doublings = self.history.failovers.saturating_sub(1).min(MAX_DOUBLINGS);
        !self.history.was_unready || ready_for >= hold_down * 2_u32.pow(doublings)
    }
}

impl Servers {
    /// Whether a decision depends on this server's next heartbeat. With a single server none does.
    pub(super) fn needs_heartbeat(&mut self, address: &ServerAddress, now: Instant) -> bool {
        self.update_candidates(now);
        let matters = |server: &Server| server.connections() > 0 || server.history.candidate_since.is_some();
        self.iter().filter(|server| server.listed).count() > 1
            && (self.active.as_ref() == Some(address) || self.get(address).is_some_and(matters))
    }

    pub(super) fn set_readiness(&mut self, address: &ServerAddress, readiness: Readiness, now: Instant) {
        if let Some(server) = self.get_mut(address) {
            server.readiness = Some(readiness);
        }
        self.update_candidates(now);
    }

    /// Records the response to a heartbeat that was sent at `sent`.
    pub(super) fn heartbeat_answered(&mut self, address: &ServerAddress, sent: Instant, now: Instant) {
        self.update_candidates(now);
        let candidates = self.iter().filter_map(|server| Some((server, server.history.candidate_since?)));
        let best = candidates.min_by_key(|(server, _)| server.rank());
        if best.is_some_and(|(server, since)| server.address == *address && sent >= since + SETTLE_TIME) {
            self.activate(address);
            self.servers.iter_mut().for_each(|server| server.history.candidate_since = None);
        }
        if let Some(active) = self.active().filter(|active| active.address == *address) {
            // A server that is shutting down finishes its requests.
            let drains =
                |server: &Server| server.leaving && server.readiness != Some(Readiness::Unresponsive);
            for server in self.iter().filter(|server| server.tier() > active.tier() && !drains(server)) {
                server.close.send_replace(());
            }
        }
    }

    fn update_candidates(&mut self, now: Instant) {
        let active = self.active.as_ref().and_then(|active| self.get(active));
        let active = active.map(|active| (active.tier(), active.score));
        for server in &mut self.servers {
            let is_stable = server.is_stable(now);
            let responds = server.readiness.is_some()
                && matches!(server.tier(), (false, false, Readiness::Ready | Readiness::NotReady));
            let is_better = |(tier, score)| server.tier() < tier || is_stable && server.score < score;
            let is_candidate = responds && active.is_some_and(is_better);
            server.history.candidate_since =
                server.history.candidate_since.or(Some(now)).filter(|_| is_candidate);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::Readiness::{NotReady, Ready, Unresponsive};
    use super::*;
    use crate::balancer::Report;

    fn address(name: char) -> ServerAddress {
        format!("{name}:6443").parse().unwrap()
    }

    /// A node with tunnels to the servers a, b and c, and one connection.
    struct Node {
        servers: Servers,
        now: Instant,
        closed: watch::Receiver<()>,
    }

    impl Node {
        fn new(affinity: Affinity) -> Node {
            let mut servers = Servers::new(address('a'), "abc".chars().map(address).collect(), 3);
            servers.set_affinity(affinity);
            "abc".chars().for_each(|name| servers.reported(&address(name), Report::Up));
            let first = servers.candidates().remove(0);
            servers.connected(&first);
            let mut node = Node { closed: servers.closer(&first).unwrap(), servers, now: Instant::now() };
            node.set("abc", Ready);
            node
        }

        fn of_server_a() -> Node {
            Node::new(Affinity::Seed("node".to_owned()))
        }

        fn set(&mut self, names: &str, readiness: Readiness) {
            names.chars().for_each(|name| self.servers.set_readiness(&address(name), readiness, self.now));
        }

        /// The active server, after these servers have answered heartbeats for so many seconds.
        fn run(&mut self, answering: &str, seconds: u32) -> char {
            for _ in 0..seconds {
                for server in answering.chars().map(address) {
                    if self.servers.needs_heartbeat(&server, self.now) {
                        self.servers.heartbeat_answered(&server, self.now, self.now);
                    }
                }
                self.now += Duration::from_secs(1);
            }
            self.servers.candidates()[0].host().parse().unwrap()
        }

        fn is_closed(&self) -> bool {
            self.closed.has_changed().unwrap()
        }
    }

    #[test]
    fn a_server_that_is_not_ready_or_hangs_is_left_with_its_connections() {
        for fault in [NotReady, Unresponsive] {
            let mut node = Node::of_server_a();
            node.set("a", fault);
            assert_eq!((node.run("bc", 1), node.is_closed()), ('a', false));
            assert!(node.run("bc", 1) != 'a' && node.is_closed());
        }
    }

    #[test]
    fn an_election_closes_nothing() {
        // c led and is frozen; a is the first to notice and the last to recover.
        let mut node = Node::of_server_a();
        for (name, readiness, seconds) in [
            ("a", NotReady, 1),
            ("b", NotReady, 2),
            ("c", Unresponsive, 60),
            ("b", Ready, 1),
            ("a", Ready, 60),
        ] {
            node.set(name, readiness);
            assert_eq!((node.run("ab", seconds), node.is_closed()), ('a', false));
        }
    }

    #[test]
    fn a_stall_of_the_nodes_own_link_closes_nothing() {
        let mut node = Node::of_server_a();
        node.set("a", Unresponsive);
        let sent = node.now;
        node.run("", 3);
        node.set("bc", Unresponsive);
        node.run("", 10);
        for name in "cba".chars() {
            node.servers.set_readiness(&address(name), Ready, node.now);
            node.servers.heartbeat_answered(&address(name), sent, node.now);
        }
        assert_eq!((node.run("abc", 60), node.is_closed()), ('a', false));
    }

    #[test]
    fn a_node_returns_to_its_server_later_after_each_failure() {
        let mut node = Node::of_server_a();
        for hold_down in [10, 20, 40, 80, 160, 160] {
            node.set("a", NotReady);
            let other = node.run("abc", 2);
            let closed = node.servers.closer(&address(other)).unwrap();
            let drained = node.servers.drainer(&address(other)).unwrap();
            node.set("a", Ready);
            assert_ne!(node.run("abc", hold_down), 'a');
            assert_eq!(node.run("abc", 2), 'a');
            assert!(drained.has_changed().unwrap() && !closed.has_changed().unwrap());
        }
    }

    #[test]
    fn nodes_spread_evenly_and_again_after_a_rolling_restart() {
        let mut counts = std::collections::BTreeMap::new();
        for number in 0..300 {
            let mut node = Node::new(Affinity::Spread(format!("node-{number}")));
            let preferred = node.run("abc", 5);
            *counts.entry(preferred).or_insert(0) += 1;
            for name in "abc".chars() {
                node.servers.reported(&address(name), Report::Leaving);
                assert_ne!(node.run("abc", 3), name);
                node.servers.reported(&address(name), Report::Up);
                node.set(&name.to_string(), Ready);
            }
            assert_eq!((node.run("abc", 47), node.is_closed()), (preferred, false));
        }
        assert!(counts.values().all(|count| (70..130).contains(count)), "{counts:?}");
    }

    #[test]
    fn only_the_active_one_of_several_servers_gets_heartbeats() {
        let mut node = Node::of_server_a();
        let needed = ['a', 'b', 'c'].map(|name| node.servers.needs_heartbeat(&address(name), node.now));
        assert_eq!(needed, [true, false, false]);
        node.servers.set(vec![address('a')]);
        assert!(!node.servers.needs_heartbeat(&address('a'), node.now));
    }
}
