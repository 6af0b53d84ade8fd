//! The network namespace of a pod, a host or the lab, for sockets of the test's own.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::echo::{Answer, Connection, Echo, Protocol};
use crate::{Host, Lab, Pod, eventually};

/// How long [`Netns::reach`] gives one attempt.
const ATTEMPT: Duration = Duration::from_secs(2);

/// A network namespace.
#[derive(Debug)]
pub struct Netns(File);

impl Netns {
    fn at(path: impl AsRef<std::path::Path>) -> Result<Netns, String> {
        File::open(path).map(Netns).map_err(|error| error.to_string())
    }

    /// Does something there; sockets and threads that it makes stay there.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network)).expect("setns");
                work()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Serves TCP and UDP on a port of all its addresses, until the server is dropped. Port 0 is any.
    pub fn serve(&self, name: &str, port: u16) -> Echo {
        self.inside(|| Echo::start(name, port))
    }

    /// A connection to an [`Echo`]; `timeout` is that of connecting and of each answer.
    pub fn connect(
        &self,
        protocol: Protocol,
        to: impl Into<SocketAddr>,
        timeout: Duration,
    ) -> std::io::Result<Connection> {
        let to = to.into();
        self.inside(|| Connection::open(protocol, to, timeout))
    }

    /// One exchange with an [`Echo`], on a new connection.
    pub fn ask(
        &self,
        protocol: Protocol,
        to: impl Into<SocketAddr>,
        timeout: Duration,
    ) -> std::io::Result<Answer> {
        self.connect(protocol, to, timeout)?.ask()
    }

    /// Waits until an [`Echo`] answers.
    #[track_caller]
    pub fn reach(&self, protocol: Protocol, to: impl Into<SocketAddr>) -> Answer {
        let to = to.into();
        eventually(&format!("{to} answers by {protocol:?}"), || {
            self.ask(protocol, to, ATTEMPT).map_err(|error| error.to_string())
        })
    }
}

impl Lab {
    /// Its network, which is outside the cluster.
    pub fn netns(&self) -> Netns {
        self.inside(|| Netns::at("/proc/thread-self/ns/net")).expect("the lab's network")
    }
}

impl Host {
    /// Its network.
    pub fn netns(&self) -> Netns {
        Netns::at(format!("/proc/{}/ns/net", self.init())).expect("the host runs")
    }
}

impl Pod {
    /// Its addresses.
    pub fn ips(&self) -> Vec<IpAddr> {
        let ips = crate::items(&self["status"]["podIPs"]).iter();
        ips.map(|entry| crate::text(&entry["ip"]).parse().expect("an IP address")).collect()
    }

    /// The network of its running sandbox.
    #[track_caller]
    pub fn netns(&self) -> Netns {
        eventually(&format!("pod {} has a sandbox", self.name()), || {
            let processes = fs::read_dir("/proc").map_err(|error| error.to_string())?;
            let mut processes = processes.flatten().map(|entry| entry.path());
            let has = |path: &std::path::Path, file: &str, part: &str| {
                fs::read_to_string(path.join(file)).is_ok_and(|text| text.contains(part))
            };
            // runc is in the pod's cgroup before it is in its network.
            let found = processes.find(|path| has(path, "cgroup", self.uid()) && !has(path, "comm", "runc"));
            Netns::at(found.ok_or("no process is in its cgroup")?.join("ns/net"))
        })
    }
}
