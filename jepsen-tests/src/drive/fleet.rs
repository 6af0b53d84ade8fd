//! The servers that are attacked.

use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_test_support::clock::Clock;
use skiff_test_support::hosts::{Bridge, Host};
use skiff_test_support::power::PowerDisk;
use skiff_test_support::{Client, Fault, Member, MemberOptions, Program, disk, tools};

use super::database::Server;
use super::servers::Proxy;
use super::target::Target;

/// The size of a disk that is to run full.
const SMALL_DISK_MIB: u64 = 512;
/// How long an administrator's call may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// What is special about the machines.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Machines {
    /// Clocks can be moved.
    pub(crate) clocks: bool,
    /// Each has a small disk of its own.
    pub(crate) small_disks: bool,
    /// Disks can lose their power; what they keep follows from this.
    pub(crate) power: Option<u64>,
    /// They say durable what they lose then.
    pub(crate) lying_disks: bool,
    /// The failpoint of a bug that is planted in every server.
    pub(crate) bug: Option<&'static str>,
}

/// A server on a host of its own.
pub(crate) struct Machine {
    pub(crate) member: Member,
    pub(crate) clock: Option<Clock>,
    /// Its way to the database.
    pub(crate) way: Option<Proxy>,
    // Last, so that it outlives what runs there.
    pub(crate) host: Host,
}

impl Machine {
    /// The folder of its data folder, as seen from here.
    pub(crate) fn dir(&self) -> PathBuf {
        self.host.path(&self.member.options().dir)
    }

    /// Removes all it knows, which must not be in use.
    ///
    /// # Errors
    /// When files cannot be removed.
    pub(crate) fn forget(&self) -> Result<(), Fault> {
        match std::fs::remove_dir_all(self.dir().join("data")) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// All that runs.
pub(crate) struct Fleet {
    pub(crate) target: Target,
    /// Empty where only endpoints are known.
    pub(crate) machines: Vec<Machine>,
    /// The disks of the machines, where their power can go.
    // After the machines: a file system is there as long as any host sees it.
    pub(crate) disks: Vec<PowerDisk>,
    pub(crate) database: Option<Server>,
    /// Servers that ended by themselves, with the end of their logs.
    pub(crate) ended: Vec<String>,
    pub(crate) dir: PathBuf,
    /// What an upgrade starts; the same program by default.
    pub(crate) newer: Option<PathBuf>,
    // Last, so that it outlives its hosts.
    _bridge: Option<Bridge>,
}

impl Fleet {
    /// Starts everything in `dir` and waits until it answers. `bridge` must have been joined.
    ///
    /// # Errors
    /// When something does not start.
    pub(crate) async fn start(
        target: &Target,
        binary: &Path,
        bridge: Option<Bridge>,
        members: u8,
        machines: Machines,
        dir: &Path,
    ) -> Result<Fleet, Fault> {
        let mut fleet = Fleet {
            target: target.clone(),
            machines: Vec::new(),
            disks: Vec::new(),
            database: None,
            ended: Vec::new(),
            dir: dir.to_owned(),
            newer: None,
            _bridge: None,
        };
        let Some(bridge) = bridge else { return Ok(fleet) };
        std::fs::create_dir_all(dir)?;
        let program = match target {
            Target::Skiff => Program::Skiff(binary.to_owned()),
            Target::Etcd => Program::Etcd(tools::oracle().etcd),
            Target::Kine(database) => {
                let server = tokio::task::block_in_place(|| Server::start(*database, dir))?;
                let endpoint = server.endpoint();
                fleet.database = Some(server);
                Program::Kine { binary: binary.to_owned(), endpoint }
            }
            Target::Endpoints(_) => return Err("external servers cannot be started".into()),
        };
        for number in 1..=members {
            let machine = fleet.machine(&bridge, number, &program, machines).await?;
            fleet.machines.push(machine);
        }
        fleet._bridge = Some(bridge);
        fleet.tell_members();
        for machine in &mut fleet.machines {
            machine.member.start()?;
        }
        fleet.settle().await?;
        Ok(fleet)
    }

    async fn machine(
        &mut self,
        bridge: &Bridge,
        number: u8,
        program: &Program,
        machines: Machines,
    ) -> Result<Machine, Fault> {
        // Before the host: it sees what is mounted now.
        let power = self.dir.join(format!("disk-{number}"));
        if let Some(seed) = machines.power {
            std::fs::create_dir_all(&power)?;
            let disk = PowerDisk::mount(&power, SMALL_DISK_MIB as usize, seed + u64::from(number))?;
            if machines.lying_disks {
                disk.lie();
            }
            self.disks.push(disk);
        }
        let host = bridge.host(number)?;
        let dir = self.dir.join(host.name());
        std::fs::create_dir_all(&dir)?;
        let mut options = MemberOptions::on(&host, program.clone(), &dir);
        let clock = if machines.clocks { Some(Clock::new(&dir)?) } else { None };
        options.environment.extend(clock.iter().flat_map(Clock::environment));
        options.environment.extend(machines.bug.map(|bug| ("FAILPOINTS", format!("{bug}=return"))));
        if machines.power.is_some() {
            host.script(&format!("mount --bind '{}' '{}'", power.display(), dir.display()))?;
        } else if machines.small_disks {
            disk::small_disk(&host, &dir, &self.dir.join(format!("{}.disk", host.name())), SMALL_DISK_MIB)?;
        }
        let way = match self.database.as_ref().and_then(Server::port) {
            Some(port) => {
                let listener = host.inside(|| std::net::TcpListener::bind(("127.0.0.1", port)))??;
                Some(Proxy::on(listener, port))
            }
            None => None,
        };
        Ok(Machine { member: Member::new(options), clock, way, host })
    }

    /// The value of `--initial-cluster`.
    pub(crate) fn initial_cluster(&self) -> String {
        let entry = |machine: &Machine| format!("{}={}", machine.member.name(), machine.member.peer_url());
        self.machines.iter().map(entry).collect::<Vec<_>>().join(",")
    }

    fn tell_members(&mut self) {
        let cluster = self.initial_cluster();
        for machine in &mut self.machines {
            machine.member.options_mut().initial_cluster.clone_from(&cluster);
        }
    }

    /// `host:port` of each server.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        match &self.target {
            Target::Endpoints(endpoints) => endpoints.clone(),
            _ => self.machines.iter().map(|machine| machine.member.address()).collect(),
        }
    }

    /// A client for an administrator's calls to one of the servers.
    pub(crate) fn administer(&self, at: usize) -> Client {
        Client::new(&self.endpoints()[at]).with_deadline(PATIENCE)
    }

    /// Starts what does not run. Servers that ended by themselves are remembered.
    ///
    /// # Errors
    /// When one cannot be started.
    pub(crate) fn revive(&mut self) -> Result<(), Fault> {
        for machine in &mut self.machines {
            let member = &mut machine.member;
            if member.pid().is_some()
                && let Some(status) = member.exited()?
            {
                let tail = member.log_tail(8);
                self.ended.push(format!("{} exited unexpectedly ({status}):\n{tail}", member.name()));
            }
            if member.pid().is_none() {
                member.start()?;
            }
        }
        Ok(())
    }

    /// Waits until every server answers a linearizable read; those that end meanwhile are started again, as
    /// often as it takes.
    ///
    /// # Errors
    /// When they do not all answer in time.
    pub(crate) async fn settle(&mut self) -> Result<(), Fault> {
        let mut last: Fault = "no server was queried".into();
        for _ in 0..5 {
            self.revive()?;
            let mut ready = true;
            for machine in &mut self.machines {
                if let Err(fault) = machine.member.ready().await {
                    (last, ready) = (fault, false);
                    if machine.member.pid().is_some() {
                        // It runs, and has had its time.
                        return Err(last);
                    }
                    self.ended.push(last.to_string());
                }
            }
            if ready {
                return Ok(());
            }
        }
        Err(last)
    }
}
