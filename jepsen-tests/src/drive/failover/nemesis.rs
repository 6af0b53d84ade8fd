//! The course of each fault, from a healthy database to a healthy database.

use std::thread::sleep;
use std::time::{Duration, Instant};

use jepsen_tests::failover::{DEATH, PROMOTION, REPLICATED, SERVER_DOWN};
use skiff_testbed::Lab;

use super::clients::{Clients, Failure};
use super::database::{Cause, Database, Interruption, with_write_lock};
use super::options::{Kill, Nemesis};
use super::plan::Step;
use super::route::Router;
use super::servers::Server;
use crate::drive::batch::name;

/// How long the clients work before each fault.
const CALM: Duration = Duration::from_secs(2);
/// How long the clients are exposed to a state in which a server could go wrong.
const EXPOSURE: Duration = Duration::from_secs(3);
const BETWEEN_INTERRUPTIONS: Duration = Duration::from_millis(400);
/// Within this time every server's probe has begun a write.
const QUEUEING: Duration = Duration::from_millis(600);

/// All that runs.
pub(super) struct Scene<'l> {
    pub(super) lab: &'l Lab,
    pub(super) servers: Vec<Server>,
    pub(super) router: Router,
    pub(super) database: Box<dyn Database>,
    pub(super) primary: usize,
    pub(super) synchronous: bool,
}

impl Scene<'_> {
    /// Leads new connections to the primary.
    pub(super) fn steer(&self, end_sessions: bool) {
        self.router.steer(self.primary, end_sessions);
        for (at, server) in self.servers.iter().enumerate() {
            server.resolve(&self.database.nodes()[self.router.node_of(at, self.primary)].address());
        }
    }

    /// Waits until every standby has caught up. No write since `safe` may be lost after that.
    pub(super) fn settle(&mut self, clients: &Clients, safe: u64) {
        let (primary, end) = (self.primary, clients.now());
        self.primary = self.database.settle();
        // On an overloaded machine, Patroni may have failed over unasked.
        if !self.synchronous && self.primary == primary {
            clients.mark(REPLICATED, "", safe, end);
        }
    }

    /// Injects a fault, and heals it.
    pub(super) fn inject(&mut self, clients: &Clients, step: Step) -> Result<(), Failure> {
        sleep(CALM);
        let start = clients.now();
        let (target, (safe, served)) = match step.nemesis {
            Nemesis::ServerKill | Nemesis::ServerPower => {
                (self.servers[step.victim].machine.name(), (start, self.fail_server(clients, step)))
            }
            _ => (self.database.nodes()[self.primary].name(), self.fail_database(clients, step)),
        };
        clients.mark(&name(&step.nemesis), &target, start, clients.now());
        self.settle(clients, safe);
        served.and_then(|()| clients.await_writes(None))
    }

    /// Returns since when the database has lost no commit, and whether the servers recovered.
    fn fail_database(&mut self, clients: &Clients, step: Step) -> (u64, Result<(), Failure>) {
        let (old, mut safe) = (self.primary, clients.now());
        let cause = self.strike(step.nemesis);

        let killed = clients.now();
        let victims = match step.kill {
            Kill::None => 0..0,
            Kill::One => step.victim..step.victim + 1,
            Kill::All => 0..self.servers.len(),
        };
        self.servers[victims.clone()].iter().for_each(|server| server.machine.kill_all());
        self.servers[victims.clone()].iter().for_each(Server::start);

        if let Some(cause) = cause {
            self.primary = self.database.promote(old, cause);
            let promoted = clients.now();
            clients.mark(PROMOTION, &name(&step.nemesis), promoted, promoted);
            self.steer(cause != Cause::Fence);
            match cause {
                Cause::Death | Cause::Partition => safe = promoted,
                Cause::Fence => sleep(EXPOSURE),
                Cause::Switchover => {}
            }
        } else {
            self.database.nodes()[old].reconnect();
        }
        // Before the old primary is back: its resets would help the servers.
        let served = clients.await_writes(None);
        for server in &self.servers[victims] {
            clients.mark(SERVER_DOWN, &server.machine.name(), killed, clients.now());
        }
        if let Some(cause) = cause {
            self.database.rejoin(old, cause);
        }
        (safe, served)
    }

    /// The part of a fault before the promotion, and why one has to follow.
    fn strike(&self, nemesis: Nemesis) -> Option<Cause> {
        let (database, primary) = (&self.database, self.primary);
        let stall = |interruption| {
            database.stall(primary);
            self.expose(interruption);
        };
        match nemesis {
            Nemesis::ServerKill | Nemesis::ServerPower => return None,
            Nemesis::Switchover => return Some(Cause::Switchover),
            Nemesis::FencedSwitchover => return Some(Cause::Fence),
            Nemesis::Partition => {
                database.partition(primary);
                self.expose(None);
                return Some(Cause::Partition);
            }
            Nemesis::Terminate => {
                self.expose(Some(Interruption::TerminateAll));
                return None;
            }
            Nemesis::Stall => {
                stall(None);
                return None;
            }
            Nemesis::Power => {}
            Nemesis::StallPower => stall(None),
            Nemesis::StallTerminate => stall(Some(Interruption::TerminateWaiting)),
            Nemesis::StallCancel => stall(Some(Interruption::CancelWaiting)),
            Nemesis::StallRestart => {
                database.stall(primary);
                sleep(QUEUEING);
                database.crash(primary);
                self.expose(None);
            }
        }
        database.nodes()[primary].vanish();
        Some(Cause::Death)
    }

    fn expose(&self, interruption: Option<Interruption>) {
        let Some(how) = interruption else { return sleep(EXPOSURE) };
        let began = Instant::now();
        while began.elapsed() < EXPOSURE {
            self.database.interrupt(self.primary, how);
            sleep(BETWEEN_INTERRUPTIONS);
        }
    }

    /// The server dies in the queue for the writers' lock, which the database then gives to its session.
    fn fail_server(&mut self, clients: &Clients, step: Step) -> Result<(), Failure> {
        let (machine, power) = (&self.servers[step.victim].machine, step.nemesis == Nemesis::ServerPower);
        let died = with_write_lock(&*self.database, self.router.node_of(step.victim, self.primary), || {
            sleep(QUEUEING);
            if power {
                machine.isolate()
            } else {
                machine.kill_all()
            }
            clients.now()
        });
        clients.mark(DEATH, &name(&step.nemesis), died, died);
        let disk = power.then(|| self.lab.power_off(machine));
        let served = clients.await_writes(Some(step.victim));
        if let Some(disk) = disk {
            self.servers[step.victim].power_on(self.lab, disk);
            self.steer(false);
        }
        let server = &self.servers[step.victim];
        server.start();
        let served = served.and_then(|()| clients.await_writes(None));
        clients.mark(SERVER_DOWN, &server.machine.name(), died, clients.now());
        served
    }
}
