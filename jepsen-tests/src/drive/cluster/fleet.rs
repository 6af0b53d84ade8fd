//! The hosts of a cluster, and its database.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use skiff_test_support::Fault;
use skiff_test_support::databases::Scratch;
use skiff_test_support::needs::Need;
use skiff_testbed::{BUSYBOX, Host, Image, Lab, Node, SavedDisk};

use super::client::Credentials;
use super::options::Datastore;
use crate::drive::database;

/// Hosts by number: `n1` is at 10.77.0.1.
pub(super) const SERVERS: [u8; 3] = [1, 2, 3];
pub(super) const AGENTS: [u8; 2] = [4, 5];
/// The last byte of the virtual address.
pub(super) const VIP: u8 = 100;
pub(super) const SERVER_DIR: &str = "/var/lib/skiff/server";
const DISK_MIB: u64 = 2048;

pub(super) fn hosts() -> impl Iterator<Item = u8> {
    SERVERS.into_iter().chain(AGENTS)
}

pub(super) fn node_name(host: u8) -> String {
    format!("n{host}")
}

pub(super) fn address(host: u8) -> String {
    format!("10.77.0.{host}")
}

pub(super) fn url(host: u8) -> String {
    format!("https://{}:6443", address(host))
}

/// A server other than this host.
pub(super) fn other_server(host: u8) -> u8 {
    SERVERS[usize::from(host) % SERVERS.len()]
}

/// Fails where this machine cannot run the hosts.
pub(crate) fn check_machine() -> Result<(), Fault> {
    Ok([Need::Pods, Need::Disks].into_iter().try_for_each(Need::check)?)
}

/// What a cluster and its load are made of.
pub(super) struct Config {
    pub(super) binary: PathBuf,
    pub(super) datastore: Datastore,
    pub(super) vip: bool,
    pub(super) server_args: Vec<String>,
    /// The kubelets' `node-status-update-frequency`.
    pub(super) heartbeat: Duration,
    /// The time between two writes through an agent or the virtual address, and two probes of the controllers.
    pub(super) probe_interval: Duration,
    pub(super) seed: u64,
    /// Where the logs go.
    pub(super) out: PathBuf,
}

pub(super) struct Fleet<'a> {
    lab: &'a Lab,
    pub(super) config: &'a Config,
    /// The hosts that have power.
    nodes: BTreeMap<u8, Node>,
    /// The disks of the others.
    disks: BTreeMap<u8, SavedDisk>,
    /// The host that each has joined through.
    joined: BTreeMap<u8, u8>,
    pub(super) database: Option<database::Server>,
    _database_dir: Scratch,
}

impl<'a> Fleet<'a> {
    /// Starts the database. The calling thread must be in the lab's network.
    pub(super) fn new(lab: &'a Lab, config: &'a Config) -> Result<Fleet<'a>, Fault> {
        let dir = Scratch::new("skiff-jepsen-");
        let database =
            config.datastore.database().map(|kind| database::Server::start_for_hosts(kind, dir.path()));
        let (nodes, disks, joined) = Default::default();
        Ok(Fleet { lab, config, nodes, disks, joined, database: database.transpose()?, _database_dir: dir })
    }

    /// A host that has power.
    pub(super) fn node(&self, host: u8) -> &Node {
        &self.nodes[&host]
    }

    pub(super) fn script(&self, host: u8, script: &str) -> Result<String, Fault> {
        Ok(self.node(host).host.try_script(script)?)
    }

    /// Starts Skiff on a host with an empty disk.
    pub(super) fn install(&mut self, host: u8, join: Option<u8>) {
        self.disks.remove(&host);
        self.joined.extend(join.map(|server| (host, server)));
        let machine = self.lab.host(host, Some(DISK_MIB));
        let image = Image::busybox(BUSYBOX);
        machine.write(&Node::archive_path(&image), image.archive());
        self.start(host, machine);
    }

    /// Cuts the power of all these hosts before any of them could react to the loss of another.
    pub(super) fn power_off(&mut self, hosts: &[u8]) {
        let (lab, nodes) = (self.lab, &self.nodes);
        std::thread::scope(|scope| {
            let cuts: Vec<_> = hosts
                .iter()
                .map(|host| scope.spawn(move || (*host, lab.power_off(&nodes[host].host))))
                .collect();
            self.disks.extend(cuts.into_iter().map(|cut| cut.join().expect("a power cut")));
        });
        self.save_logs();
        self.nodes.retain(|host, _| !hosts.contains(host));
    }

    pub(super) fn power_on(&mut self, host: u8) {
        let disk = self.disks.remove(&host).expect("the host is off");
        self.start(host, self.lab.power_on(host, disk));
    }

    fn start(&mut self, host: u8, machine: Host) {
        // A host keeps its MAC address and its log from one boot to the next.
        let (log, inside) = (self.log(host), machine.dir().join("skiff.log"));
        machine.script(&format!("ip link set eth0 address 02:77:00:00:00:{host:02x}"));
        fs::write(&inside, fs::read(&log).unwrap_or_default()).expect("the host's log");
        let node = Node::new(machine, &self.config.binary, self.arguments(host));
        let heartbeat = format!("node-status-update-frequency={}s", self.config.heartbeat.as_secs());
        node.set_kubelet_args(&[&heartbeat, "eviction-pressure-transition-period=1s"]);
        node.start();
        self.nodes.insert(host, node);
    }

    fn arguments(&self, host: u8) -> Vec<String> {
        let join = self.joined.get(&host).map(|server| format!("--server={}", url(*server)));
        let token = "--token=jepsen-tests".to_owned();
        if AGENTS.contains(&host) {
            return ["agent".to_owned(), token].into_iter().chain(join).collect();
        }
        let mut arguments = vec!["server".to_owned(), token, "--disable=traefik".to_owned()];
        let database =
            self.database.as_ref().map(|server| server.endpoint().replace("127.0.0.1", Lab::ADDRESS));
        arguments.extend(database.map(|endpoint| format!("--datastore-endpoint={endpoint}")).or(join));
        arguments.extend(self.config.vip.then(|| format!("--control-plane-vip={}", address(VIP))));
        arguments.extend(self.config.server_args.iter().cloned());
        arguments
    }

    fn log(&self, host: u8) -> PathBuf {
        self.config.out.join(format!("{}.log", node_name(host)))
    }

    /// Copies the logs to the results.
    fn save_logs(&self) {
        for (host, node) in &self.nodes {
            if let Err(error) = fs::write(self.log(*host), node.log()) {
                eprintln!("cannot write {}: {error}", self.log(*host).display());
            }
        }
    }

    /// Fails if Skiff has exited on a host without being stopped.
    pub(super) fn check_running(&self) -> Result<(), Fault> {
        let Some(node) = self.nodes.values().find(|node| node.has_exited()) else { return Ok(()) };
        Err(format!("skiff exited on {}: {}", node.name(), node.log().lines().last().unwrap_or_default())
            .into())
    }

    pub(super) fn credentials(&self) -> Result<Credentials, Fault> {
        let read = |file: &str| self.node(SERVERS[0]).host.read(&format!("{SERVER_DIR}/tls/{file}"));
        let certificate_and_key = read("client-admin.crt")? + &read("client-admin.key")?;
        Ok(Credentials { ca: read("server-ca.crt")?, certificate_and_key })
    }
}

impl Drop for Fleet<'_> {
    fn drop(&mut self) {
        self.save_logs();
    }
}
