//! Hosts as network, mount and UTS namespaces, joined by a bridge in one of its own, so that nothing of the
//! machine's own network is touched and tests can run side by side.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::Fault;
use crate::needs::{Need, require};

/// An address of no network card.
const NOBODY: &str = "02:00:00:00:00:01";

/// A script that waits until the links of its network pass packets and its IPv6 addresses receive them. The kernel does
/// both from work queues after `ip` has returned, also with `nodad`, and drops a datagram that comes earlier.
pub const AWAIT_NETWORK: &str = r#"
    ready() {
        ! ip -o link show up | grep -q NO-CARRIER || return 1
        routes=$(ip -6 route show table local)
        for address in $(ip -6 -o address show nodad | sed 's/.*inet6 //; s,/.*,,'); do
            case $routes in *"local $address "*) ;; *) return 1 ;; esac
        done
    }
    for _ in $(seq 2400); do ! ready || exit 0; sleep 0.05; done
    ip address; exit 1"#;

/// A process that keeps namespaces alive, until its input ends: with the test at the latest.
#[derive(Debug)]
struct Anchor(Child);

impl Anchor {
    /// Makes new namespaces and sets them up by a script.
    fn new(flags: &[&str], script: &str) -> Result<Anchor, Fault> {
        let child = Command::new("unshare")
            .args(flags)
            .args(["sh", "-ec", &format!("{script}\necho ready; exec cat")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("unshare (util-linux) does not start: {error}"))?;
        let mut anchor = Anchor(child);
        let mut word = [0; 5];
        let stdout = anchor.0.stdout.as_mut().ok_or("its output is piped")?;
        stdout.read_exact(&mut word).map_err(|_| format!("cannot set up namespaces by: {script}"))?;
        Ok(anchor)
    }

    fn pid(&self) -> u32 {
        self.0.id()
    }

    /// A command that enters its namespaces; a program is to be added.
    fn enter(&self, flags: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.pid().to_string()]).args(flags).arg("--");
        command
    }

    /// Takes the calling thread, and what it starts from then on, into its network.
    fn move_in(&self) -> Result<(), Fault> {
        let network = File::open(format!("/proc/{}/ns/net", self.pid()))?;
        Ok(move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Does something on a thread in its network.
    fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, Fault> {
        std::thread::scope(|scope| {
            // A missing need is recorded under the thread's name.
            let name = std::thread::current().name().unwrap_or_default().to_owned();
            let thread = std::thread::Builder::new()
                .name(name)
                .spawn_scoped(scope, || self.move_in().map(|()| work()))?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

impl Drop for Anchor {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command that must succeed; answers what it says.
///
/// # Errors
/// When it does not, with all it said.
pub fn done(command: &mut Command) -> Result<String, Fault> {
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        return Err(format!("{command:?}: {text}{}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(text)
}

/// Where the cable of a host ends.
fn port(number: u8) -> String {
    format!("port{number}")
}

/// The bridge between hosts.
#[derive(Debug)]
pub struct Bridge(Anchor);

impl Bridge {
    /// A bridge without hosts.
    ///
    /// # Errors
    /// When this machine does not let it be made.
    pub fn new() -> Result<Bridge, Fault> {
        require(Need::Namespaces);
        let script = "ip link add br0 type bridge; ip link set br0 up; ip link set lo up";
        Ok(Bridge(Anchor::new(&["-n"], script)?))
    }

    /// Takes the calling thread, and what it starts from then on, to where all hosts are reached; its address
    /// is 10.77.0.254.
    ///
    /// # Errors
    /// When the system does not let it.
    pub fn join(&self) -> Result<(), Fault> {
        self.ip(&["address", "add", "10.77.0.254/24", "dev", "br0"])?;
        self.0.move_in()
    }

    /// A host of this number: its name is `s<n>`, its address `10.77.0.<n>`.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn host(&self, number: u8) -> Result<Host, Fault> {
        let script = format!("mount --make-rprivate /; hostname s{number}; ip link set lo up");
        let host = Host { anchor: Anchor::new(&["-n", "-m", "-u"], &script)?, number };
        self.connect(number, host.anchor.pid())?;
        Ok(host)
    }

    /// Gives the network namespace of a process the cable of this number, and the address `10.77.0.<n>`.
    ///
    /// # Errors
    /// When that cannot be done.
    pub fn connect(&self, number: u8, pid: u32) -> Result<(), Fault> {
        let (port, pid) = (port(number), pid.to_string());
        self.ip(&["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &pid])?;
        self.ip(&["link", "set", &port, "master", "br0", "up"])?;
        let script = format!(
            "ip address add 10.77.0.{number}/24 dev eth0; ip link set eth0 up; ip route add default via 10.77.0.254"
        );
        done(Command::new("nsenter").args(["-t", &pid, "-n", "sh", "-ec", &script])).map(drop)
    }

    /// A command in the bridge's network that needs a program yet.
    pub fn enter(&self) -> Command {
        self.0.enter(&["-n"])
    }

    /// Does something in the bridge's network; what it opens or starts stays there.
    ///
    /// # Errors
    /// When the system does not let a thread in.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, Fault> {
        self.0.inside(work)
    }

    /// Plugs a host's cable in, or out.
    ///
    /// # Errors
    /// When that cannot be done.
    pub fn plug(&self, host: &Host, plugged: bool) -> Result<(), Fault> {
        self.plug_cable(host.number, plugged)
    }

    /// Plugs the cable of this number in, or out.
    ///
    /// # Errors
    /// When that cannot be done.
    pub fn plug_cable(&self, number: u8, plugged: bool) -> Result<(), Fault> {
        self.ip(&["link", "set", &port(number), if plugged { "up" } else { "down" }])
    }

    fn ip(&self, arguments: &[&str]) -> Result<(), Fault> {
        done(self.enter().arg("ip").args(arguments)).map(drop)
    }
}

/// A host without anything on it.
#[derive(Debug)]
pub struct Host {
    anchor: Anchor,
    number: u8,
}

impl Host {
    /// Its name.
    pub fn name(&self) -> String {
        format!("s{}", self.number)
    }

    /// Its address.
    pub fn address(&self) -> String {
        format!("10.77.0.{}", self.number)
    }

    /// A command on this host that needs a program yet.
    pub fn enter(&self) -> Command {
        self.anchor.enter(&["-n", "-m", "-u"])
    }

    /// Runs a script on this host, which must succeed; answers what it says.
    ///
    /// # Errors
    /// When it fails, with all it said.
    pub fn script(&self, script: &str) -> Result<String, Fault> {
        done(self.enter().args(["sh", "-ec", script]))
    }

    /// Where this host's file of that path is seen from outside, whatever is mounted there.
    pub fn path(&self, inside: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.anchor.pid()));
        root.join(inside.strip_prefix("/").unwrap_or(inside))
    }

    /// Does something in this host's network; what it opens stays there.
    ///
    /// # Errors
    /// When the system does not let a thread in.
    ///
    /// # Panics
    /// When `work` does.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, Fault> {
        self.anchor.inside(work)
    }

    /// Loses every packet from this host to `others` from now on, without a word. Theirs still arrive.
    ///
    /// # Errors
    /// When that cannot be done.
    pub fn lose<'a>(&self, others: impl IntoIterator<Item = &'a Host>) -> Result<(), Fault> {
        self.neighbours(others, |address| {
            format!("ip neigh replace {address} lladdr {NOBODY} dev eth0 nud permanent")
        })
    }

    /// Undoes [`Host::lose`].
    ///
    /// # Errors
    /// When that cannot be done.
    pub fn reach<'a>(&self, others: impl IntoIterator<Item = &'a Host>) -> Result<(), Fault> {
        self.neighbours(others, |address| format!("ip neigh del {address} dev eth0"))
    }

    fn neighbours<'a>(
        &self,
        others: impl IntoIterator<Item = &'a Host>,
        line: impl Fn(&str) -> String,
    ) -> Result<(), Fault> {
        let lines: Vec<String> = others.into_iter().map(|other| line(&other.address())).collect();
        if lines.is_empty() { Ok(()) } else { self.script(&lines.join("\n")).map(drop) }
    }
}
