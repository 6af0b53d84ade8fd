//! `skiff kine` on a host, restarted as systemd would.

use std::path::{Path, PathBuf};

use skiff_testbed::{Host, Lab, SavedDisk};

use super::options::Plant;
use super::route::NAME;
use crate::drive::batch::name;
use crate::drive::machine::{Machine, quote};

const DISK_MIB: u64 = 1024;
const REPLICA: &str = "/var/lib/replica";
/// What the supervisor logs before each exit status.
const EXITED: &str = "supervisor: exit status ";
/// The exit status after SIGKILL.
const KILLED: &str = "137";

pub(super) struct Server {
    pub(super) machine: Machine,
    number: u8,
    command: String,
    out: PathBuf,
    /// The log from before its last boot.
    earlier: String,
}

impl Server {
    /// Boots its host. One with an odd number has a `--replica-dir`.
    pub(super) fn new(
        lab: &Lab,
        number: u8,
        binary: &Path,
        endpoint: &str,
        plant: Option<Plant>,
        out: &Path,
    ) -> Server {
        let bug =
            plant.map(|plant| format!("FAILPOINTS=bug-sql-{}=return", name(&plant))).unwrap_or_default();
        let replica = if number % 2 == 1 { format!("--replica-dir={REPLICA}") } else { String::new() };
        let command = format!(
            "{bug} {} kine --listen-address=0.0.0.0:2379 --metrics-bind-address=0 --endpoint='{endpoint}' {replica}",
            quote(binary)
        );
        let machine = adopt(lab.host(number, Some(DISK_MIB)), number, out);
        Server { machine, number, command, out: out.to_owned(), earlier: String::new() }
    }

    pub(super) fn address(&self) -> String {
        format!("{}:2379", self.machine.address())
    }

    /// Has the database's name resolve to this address.
    pub(super) fn resolve(&self, address: &str) {
        self.machine.write("/etc/hosts", format!("127.0.0.1 localhost\n{address} {NAME}\n"));
    }

    pub(super) fn start(&self) {
        self.machine.spawn(&format!("while :; do {}; echo \"{EXITED}$?\"; sleep 1; done", self.command));
    }

    /// Kills it and its supervisor, and removes its replica.
    pub(super) fn wipe(&self) {
        self.machine.kill_all();
        self.machine.script(&format!("rm -rf {REPLICA}"));
    }

    /// Boots its host after a power cut.
    pub(super) fn power_on(&mut self, lab: &Lab, disk: SavedDisk) {
        self.earlier += &self.machine.output();
        self.machine = adopt(lab.power_on(self.number, disk), self.number, &self.out);
    }

    /// How often it has ended by itself, and the first line of its log that shows a crash.
    pub(super) fn exits(&self) -> (usize, Option<String>) {
        let log = self.earlier.clone() + &self.machine.output();
        let exits =
            log.lines().filter_map(|line| line.strip_prefix(EXITED)).filter(|status| *status != KILLED);
        let is_crash = |line: &&str| match line.strip_prefix(EXITED) {
            Some(status) => status != KILLED && status.parse::<u8>().is_ok_and(|status| status > 128),
            None => line.contains("panicked at"),
        };
        (exits.count(), log.lines().find(is_crash).map(str::to_owned))
    }
}

/// A host keeps its MAC address over a power cut, so that its neighbours reach it at once.
fn adopt(host: Host, number: u8, out: &Path) -> Machine {
    host.script(&format!("ip link set eth0 address 02:77:00:00:00:{number:02x}"));
    Machine::new(host, "skiff", out)
}
