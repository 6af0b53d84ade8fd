//! Network namespaces for the tests of this crate.

use std::fs::File;
use std::io::Read;
use std::net::{IpAddr, UdpSocket};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use skiff_test_support::needs::{Need, require};
use skiff_test_support::wait::Poll;

/// A network namespace, kept by a process that ends with the test.
pub(crate) struct Netns(Child);

impl Netns {
    pub(crate) fn new() -> Netns {
        [Need::Namespaces, Need::Nft, Need::Iptables].into_iter().for_each(require);
        let script = "ip link set lo up; echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad; echo; exec cat";
        let mut command = Command::new("unshare");
        command.args(["-n", "sh", "-ec", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut netns = Netns(command.spawn().expect("unshare"));
        netns
            .0
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .expect("network namespaces need root and iproute2");
        netns
    }

    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.0.id())
    }

    /// Does something on a thread in it.
    pub(crate) fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let netns = File::open(self.path()).unwrap();
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
                work()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    pub(crate) fn block_on<T: Send>(&self, future: impl Future<Output = T> + Send) -> T {
        self.enter(|| {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
        })
    }

    /// What a script prints; it must succeed.
    pub(crate) fn sh(&self, script: &str) -> String {
        let output = self.enter(|| Command::new("sh").args(["-ec", script]).output().unwrap());
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// A veth from `name` here to eth0 there, with these addresses.
    pub(crate) fn cable(&self, name: &str, here: &str, other: &Netns, there: &str) {
        self.sh(&format!("ip link add {name} type veth peer name eth0 netns {}", other.0.id()));
        for (netns, name, addresses) in [(self, name, here), (other, "eth0", there)] {
            netns.sh(&format!(
                "for a in {addresses}; do ip address add $a dev {name}; done; ip link set {name} up"
            ));
        }
    }

    /// Sends a datagram to `server` and back; answers the source that the server saw, unless one was lost.
    pub(crate) fn exchange(&self, server: &Netns, to: &str, port: u16, size: usize) -> Option<String> {
        let to: IpAddr = to.parse().unwrap();
        let listener = server.enter(|| UdpSocket::bind((to, port))).ok()?;
        let client =
            self.enter(|| UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap());
        let mut data = vec![7; size];
        client.send_to(&data, listener.local_addr().unwrap()).ok()?;
        for socket in [&client, &listener] {
            socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        }
        let (_, source) = listener.recv_from(&mut data).ok()?;
        listener.send_to(&data, source).ok()?;
        (client.recv(&mut data).ok()? == size).then(|| source.ip().to_string())
    }

    /// The same with a datagram of several fragments, once links and neighbours are up.
    pub(crate) fn source_seen_by(&self, server: &Netns, to: &str) -> String {
        Poll::new(Duration::from_secs(60), Duration::from_millis(20)).until_steady(
            &format!("{to} is reached"),
            || {
                let links = std::fmt::from_fn(|f| write!(f, "\n{}", self.sh("ip a; ip r; ip -6 r")));
                self.exchange(server, to, 0, 4000).ok_or(links)
            },
        )
    }
}

impl Drop for Netns {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
