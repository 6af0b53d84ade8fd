//! Elections on a simulated datastore and clock. Every tick checks that at most one host can have the address.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::election::{Election, Lease, MIN_DURATION, State, Step, TAKEOVER_MARGIN};
use super::tickets::{self, Ticket};

const TICK: Duration = Duration::from_millis(50);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

type Stored = Option<(Lease, i64)>;

struct Request {
    server: usize,
    sent: Instant,
    served_at: Instant,
    /// The lease, and the version that it replaces.
    write: Option<(Lease, i64)>,
    is_by_ticket: bool,
}

struct Server {
    election: Election,
    /// When the request that it waits for was sent.
    waiting: Option<Instant>,
    /// The inner `None` is a failed comparison.
    response: Option<Option<Stored>>,
    frozen_until: Instant,
    latency: Duration,
    /// Until when its kernel may keep the address.
    address_until: Option<Instant>,
    /// The version in its last response.
    version: i64,
    spent: Option<(Ticket, Lease)>,
}

struct Cluster {
    now: Instant,
    stored: Stored,
    revision: i64,
    ticket: Ticket,
    is_full: bool,
    loses_pings: bool,
    /// When the address last answered a ping.
    answered_at: Instant,
    unavailable_until: Instant,
    requests: Vec<Request>,
    servers: Vec<Server>,
}

impl Cluster {
    /// A cluster whose first server holds the address.
    fn new(count: u64) -> Cluster {
        let now = Instant::now();
        let mut cluster = Cluster {
            now,
            stored: None,
            revision: 0,
            ticket: Ticket { number: 0, revision: 0 },
            is_full: false,
            loses_pings: false,
            answered_at: now,
            unavailable_until: now,
            requests: Vec::new(),
            servers: Vec::new(),
        };
        for _ in 0..count {
            cluster.add();
            cluster.run(Duration::from_millis(2350));
        }
        assert_eq!(cluster.holder(), Some(0));
        cluster
    }

    fn add(&mut self) {
        let mut election = Election::new("s".to_owned(), self.servers.len() as u64, self.now);
        election.set_candidate(true);
        self.servers.push(Server {
            election,
            waiting: None,
            response: None,
            frozen_until: self.now,
            latency: TICK,
            address_until: None,
            version: 0,
            spent: None,
        });
    }

    fn holder(&self) -> Option<usize> {
        self.servers.iter().position(|server| server.election.held_until(self.now).is_some())
    }

    fn freeze(&mut self, server: usize, time: Duration) {
        self.servers[server].frozen_until = self.now + time;
    }

    fn resign(&mut self, server: usize) {
        self.servers[server].address_until = None;
        self.servers[server].election.set_candidate(false);
    }

    /// Returns the successive holders.
    fn run(&mut self, time: Duration) -> Vec<Option<usize>> {
        let (end, mut holders) = (self.now + time, Vec::new());
        while self.now < end {
            self.now += TICK;
            self.serve();
            (0..self.servers.len()).for_each(|server| self.step(server));
            let hosts = self.servers.iter().filter(|server| server.address_until > Some(self.now));
            assert!(hosts.count() <= 1, "two hosts have the address: {:?}", self.stored);
            holders.push(self.holder());
        }
        holders.dedup();
        holders
    }

    fn serve(&mut self) {
        let (now, is_available) = (self.now, self.now >= self.unavailable_until);
        for request in self.requests.extract_if(.., |request| is_available && request.served_at <= now) {
            let server = &mut self.servers[request.server];
            let is_awaited = server.waiting == Some(request.sent);
            let succeeded = match request.write {
                None => true,
                Some((_, expected)) if expected != self.revision => false,
                Some((lease, _)) if request.is_by_ticket => {
                    self.ticket.next_for(&lease).is_some_and(|next| {
                        (self.stored, self.ticket, self.revision) = (None, next, self.revision + 1);
                        if is_awaited {
                            server.spent = Some((next, lease));
                        }
                        true
                    })
                }
                Some((lease, _)) => {
                    self.revision += 1;
                    self.stored = Some((lease, self.revision));
                    self.ticket = Ticket { number: 0, revision: self.revision };
                    true
                }
            };
            if is_awaited {
                let record = self.stored.clone().or_else(|| self.ticket.record(server.spent.as_ref()));
                (server.response, server.version) = (Some(succeeded.then_some(record)), self.revision);
            }
        }
    }

    fn step(&mut self, index: usize) {
        if self.holder().is_some() {
            self.answered_at = self.now;
        }
        let answers = !self.loses_pings && self.now < self.answered_at + tickets::SILENCE;
        let has_lease = self.stored.is_some();
        let (now, server) = (self.now, &mut self.servers[index]);
        if now < server.frozen_until {
            return;
        }
        if let Some(response) = server.response.take() {
            let sent = server.waiting.take().unwrap();
            server.election.measure(now - sent);
            match response {
                Some(stored) => server.election.observe(stored, sent, now),
                None => server.election.invalidate(),
            }
        }
        let until = server.election.held_until(now);
        server.address_until = until.map(|until| until.min(now + MIN_DURATION) + TAKEOVER_MARGIN);
        if server.waiting.is_none() {
            let write = match server.election.step(now) {
                Step::Read => None,
                Step::Write(Lease { state: State::Contested, .. }, _) if answers && !has_lease => None,
                Step::Write(lease, _) => Some((lease, server.version)),
                Step::Wait(until) => return assert!(until > now, "a busy loop"),
            };
            server.waiting = Some(now);
            let (served_at, is_by_ticket) = (now + server.latency, self.is_full && write.is_some());
            if is_by_ticket {
                server.election.shorten(now + tickets::DURATION);
            }
            self.requests.push(Request { server: index, sent: now, served_at, write, is_by_ticket });
        }
    }

    /// The server gives up its request, which may still take effect.
    fn abandon(&mut self, server: usize) {
        let server = &mut self.servers[server];
        (server.waiting, server.response) = (None, None);
        server.election.invalidate();
    }

    fn set_latency(&mut self, latency: Duration) {
        self.servers.iter_mut().for_each(|server| server.latency = latency);
    }
}

#[test]
fn a_single_server_writes_once_and_keeps_the_address_when_another_joins() {
    let mut cluster = Cluster::new(1);
    assert_eq!((cluster.run(seconds(60)), cluster.revision), (vec![Some(0)], 1));
    cluster.add();
    assert_eq!(cluster.run(seconds(60)), [Some(0)]);
}

#[test]
fn a_frozen_holder_is_replaced_and_does_not_take_the_address_back() {
    let mut cluster = Cluster::new(2);
    cluster.freeze(0, seconds(20));
    assert_eq!(cluster.run(seconds(9)), [Some(0), None, Some(1)]);
    assert_eq!(cluster.run(seconds(60)), [Some(1)]);
}

#[test]
fn a_released_lease_is_taken_without_waiting() {
    let mut cluster = Cluster::new(2);
    cluster.resign(0);
    assert_eq!(cluster.run(Duration::from_millis(1500)), [None, Some(1)]);
}

#[test]
fn a_renewal_that_the_next_raft_leader_commits_does_not_restart_the_wait() {
    let mut cluster = Cluster::new(2);
    while cluster.servers[0].waiting.is_none() {
        cluster.run(TICK);
    }
    cluster.freeze(0, seconds(60));
    cluster.unavailable_until = cluster.now + seconds(6);
    assert_eq!(cluster.run(seconds(9)), [Some(0), None, Some(1)]);
}

#[test]
fn the_holder_is_the_same_after_an_outage_of_the_datastore() {
    let mut cluster = Cluster::new(3);
    cluster.unavailable_until = cluster.now + seconds(20);
    assert_eq!(cluster.run(seconds(20) - TICK), [Some(0), None]);
    cluster.abandon(0);
    assert_eq!(cluster.run(seconds(20)), [None, Some(0)]);
}

#[test]
fn a_slow_datastore_does_not_move_the_address_or_slow_down_later_failovers() {
    let mut cluster = Cluster::new(2);
    for latency in [2, 1, 2] {
        cluster.set_latency(seconds(latency));
        assert_eq!(cluster.run(seconds(60)), [Some(0)]);
    }
    cluster.set_latency(seconds(8));
    assert_eq!(cluster.run(seconds(300)), [Some(0), None, Some(0)], "one gap, until the lease has grown");
    cluster.set_latency(TICK);
    assert_eq!(cluster.run(seconds(140)), [Some(0)]);
    cluster.freeze(0, seconds(60));
    assert_eq!(cluster.run(seconds(9)), [Some(0), None, Some(1)]);
}

#[test]
fn only_the_first_of_recurring_stalls_interrupts_the_holder() {
    for count in [1, 3] {
        let mut cluster = Cluster::new(count);
        for round in 0..20 {
            cluster.unavailable_until = cluster.now + seconds(6);
            let expected = if round == 0 { vec![Some(0), None, Some(0)] } else { vec![Some(0)] };
            assert_eq!(cluster.run(seconds(40) + TICK * round), expected, "round {round}");
        }
    }
}

#[test]
fn a_deleted_record_is_written_again_by_its_holder() {
    let mut cluster = Cluster::new(3);
    (cluster.stored, cluster.revision) = (None, cluster.revision + 1);
    assert_eq!(cluster.run(seconds(30)), [Some(0)]);
}

#[test]
fn a_full_datastore_keeps_the_holder_and_replaces_one_that_fails_or_stops() {
    let mut cluster = Cluster::new(2);
    cluster.is_full = true;
    assert_eq!(cluster.run(seconds(600)), [Some(0)]);
    cluster.freeze(0, seconds(40));
    assert_eq!(cluster.run(seconds(60)), [Some(0), None, Some(1)]);
    cluster.resign(1);
    assert_eq!(cluster.run(seconds(2)), [None, Some(0)]);
}

#[test]
fn random_faults_never_make_two_holders_and_end_with_one() {
    for seed in 0..200 {
        println!("seed {seed}");
        let (mut random, mut cluster) = (StdRng::seed_from_u64(seed), Cluster::new(3));
        for _ in 0..200 {
            let server: usize = random.random_range(0..3);
            let time = TICK * random.random_range(1..300_u32);
            match random.random_range(0..14_u32) {
                0 | 1 => cluster.freeze(server, time),
                2 => cluster.unavailable_until = cluster.now + time,
                3 => cluster.servers[server].latency = time,
                4 | 5 => cluster.abandon(server),
                6 => cluster.resign(server),
                7 | 8 => cluster.servers[server].latency = TICK,
                9 => cluster.is_full = !cluster.is_full && seed % 2 == 0,
                10 => cluster.loses_pings = !cluster.loses_pings,
                _ => _ = cluster.servers[server].election.set_candidate(true),
            }
            cluster.run(TICK * random.random_range(1..60_u32));
        }
        cluster.set_latency(TICK);
        cluster.is_full = false;
        cluster.servers[0].election.set_candidate(true);
        cluster.run(seconds(90));
        assert!(matches!(cluster.run(seconds(30))[..], [Some(_)]));
    }
}
