//! The network of a test.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use skiff_test_support::hosts::{Bridge, done};

use crate::Host;

/// The folders of the system's programs.
pub(crate) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A bridge in a network namespace of its own, where the test stands as the user's workstation.
#[derive(Debug)]
pub struct Lab {
    bridge: Bridge,
}

impl Lab {
    /// The test's own address, and the hosts' gateway and name server, which forwards and resolves nothing.
    pub const ADDRESS: &str = "10.77.0.254";

    /// A bridge without hosts.
    pub fn start() -> Lab {
        let lab = Lab { bridge: Bridge::new().expect("a bridge") };
        // A bridge without an address of its own takes that of a port, and changes it as ports come.
        let script = "ip link set br0 address 02:77:00:00:00:fe; ip address add 10.77.0.254/24 dev br0";
        done(lab.command("sh").args(["-ec", script])).expect("the bridge's address");
        lab
    }

    /// A host named `n<number>` at `10.77.0.<number>`. With `disk_mib`, its `/var/lib` and `/var/log` are on
    /// a filesystem of that size.
    pub fn host(&self, number: u8, disk_mib: Option<u64>) -> Host {
        let host = Host::boot(number, disk_mib);
        self.bridge.connect(number, host.init()).expect("the host's cable");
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
