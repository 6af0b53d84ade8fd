//! The network of a test.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::process::{Command, Stdio};

use skiff_test_support::hosts::{Bridge, done};
use skiff_test_support::needs::{Need, require};

use crate::{Host, SavedDisk};

/// The folders of the system's programs.
pub(crate) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The lab's own host number.
const GATEWAY: u8 = 254;

/// The IP families of a lab's hosts, and of a cluster on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Families {
    /// `10.77.0.<number>`.
    #[default]
    V4,
    /// `fd77::<number in hex>`.
    V6,
    /// Both.
    Dual,
}

impl Families {
    /// Those of an IPv4 and an IPv6 value that apply.
    pub fn select<T>(self, v4: T, v6: T) -> Vec<T> {
        match self {
            Families::V4 => vec![v4],
            Families::V6 => vec![v6],
            Families::Dual => vec![v4, v6],
        }
    }

    pub(crate) fn addresses(self, number: u8) -> Vec<IpAddr> {
        let v6 = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, number.into());
        self.select(Ipv4Addr::new(10, 77, 0, number).into(), v6.into())
    }
}

/// A bridge in a network namespace of its own, where the test stands as the user's workstation.
#[derive(Debug)]
pub struct Lab {
    bridge: Bridge,
    families: Families,
}

impl Lab {
    /// The test's own address, and the hosts' gateway and name server, which forwards and resolves nothing.
    pub const ADDRESS: &str = "10.77.0.254";

    /// A bridge without hosts.
    pub fn start() -> Lab {
        Lab::with(Families::V4)
    }

    /// A bridge for hosts of these families.
    pub fn with(families: Families) -> Lab {
        require(Need::Pods);
        let lab = Lab { bridge: Bridge::new().expect("a bridge"), families };
        // A bridge without an address of its own takes that of a port, and changes it as ports come.
        let script = "ip link set br0 address 02:77:00:00:00:fe; ip address add 10.77.0.254/24 dev br0";
        done(lab.command("sh").args(["-ec", script])).expect("the bridge's address");
        if families != Families::V4 {
            // With a link-local address that is usable at once, neighbours are solicited at once.
            let script = "ip address add fd77::fe/64 dev br0 nodad; ip address add fe80::fe/64 dev br0 nodad";
            done(lab.command("sh").args(["-ec", script])).expect("the bridge's IPv6 address");
        }
        lab
    }

    /// The test's own addresses, IPv4 first.
    pub fn ips(&self) -> Vec<IpAddr> {
        self.families.addresses(GATEWAY)
    }

    /// A host named `n<number>` at `10.77.0.<number>`. With `disk_mib`, its `/var/lib` and `/var/log` are on
    /// a filesystem of that size.
    pub fn host(&self, number: u8, disk_mib: Option<u64>) -> Host {
        self.connect(Host::boot(number, disk_mib, None, self.families))
    }

    /// Cuts the power of a host that has a disk of its own: its peers get no reset, and what it has not synced is
    /// lost. The host is of no use afterwards, and its number is free.
    pub fn power_off(&self, host: &Host) -> SavedDisk {
        let port = format!("port{}", host.number());
        done(self.command("ip").args(["link", "set", &port, "nomaster"])).expect("the host's cable");
        host.kill_processes();
        let disk = SavedDisk::of(host);
        done(self.command("ip").args(["link", "delete", &port])).expect("the host's cable");
        disk
    }

    /// Boots a host from the disk that [`Lab::power_off`] has left.
    pub fn power_on(&self, number: u8, disk: SavedDisk) -> Host {
        let host = Host::boot(number, None, Some(disk), self.families);
        host.forget_crashes();
        self.connect(host)
    }

    fn connect(&self, host: Host) -> Host {
        let number = host.number();
        self.bridge.connect(number, host.init()).expect("the host's cable");
        if self.families != Families::V4 {
            // The address outlives a pulled cable.
            host.script(&format!(
                "echo 1 > /proc/sys/net/ipv6/conf/eth0/keep_addr_on_down
                ip address add fd77::{number:x}/64 dev eth0 nodad; ip -6 route add default via fd77::fe"
            ));
        }
        if self.families == Families::V6 {
            host.script("ip -4 address flush dev eth0; echo 'nameserver fd77::fe' > /etc/resolv.conf");
        }
        host
    }

    /// Plugs a host's cable in, or out.
    pub fn plug(&self, host: &Host, plugged: bool) {
        self.bridge.plug_cable(host.number(), plugged).expect("the host's cable");
    }

    /// A command in this network, without the caller's environment.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = self.bridge.enter();
        command.arg(program).env_clear().env("PATH", SYSTEM_PATH).stdin(Stdio::null());
        command
    }

    /// Does something in this network; sockets and threads that it makes stay there.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.bridge.inside(work).expect("enter the bridge's network")
    }

    /// Listens at the test's address; port 0 is any.
    pub fn listen(&self, port: u16) -> TcpListener {
        self.inside(|| TcpListener::bind((Lab::ADDRESS, port))).expect("a listener")
    }

    /// The body of a successful GET from this network.
    pub fn fetch(&self, url: &str) -> Result<String, String> {
        done(self.command("curl").args(["-sSf", "-m", "20", url])).map_err(|error| error.to_string())
    }
}
