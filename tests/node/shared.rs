//! The cluster that small scenarios share: one server and one agent. Pods run on the agent, whose port 10250
//! is firewalled, so whatever reaches them through the server goes through the tunnel.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::mpsc;

use skiff_test_support::needs::Fixture;
use skiff_testbed::{Cluster, Namespace, Node, Options, Registry, eventually, expect_eq};

/// `mirror.test` is served by the second registry, with credentials that every pod may use.
const REGISTRIES: &str = r#"
mirrors:
  "10.77.0.254:5000":
    endpoint: ["http://10.77.0.254:5000"]
  mirror.test:
    endpoint: ["http://10.77.0.254:5001"]
configs:
  "10.77.0.254:5001":
    auth: {username: puller, password: pull-password}
"#;

const FIREWALL: &str = "nft add table inet firewall
    nft add chain inet firewall input '{ type filter hook input priority 0; }'
    nft add rule inet firewall input iifname eth0 tcp dport 10250 drop";

/// A pod that answers `hello` on port 8080 once it is Ready.
pub(crate) const WEB: &str = "
    containers:
    - serve: httpd -p 8080 -h /www
      ports: [{name: http, containerPort: 8080}]
      readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1, timeoutSeconds: 30}";

pub(crate) struct Shared {
    pub(crate) cluster: Cluster,
    pub(crate) registry: Registry,
    pub(crate) mirror: Registry,
}

/// Never dropped: the hosts end with the test program.
pub(crate) static SHARED: Fixture<Shared> = Fixture::new(|| {
    let options = Options {
        agents: 1,
        kubelet_args: &[
            "max-pods=250",
            "allowed-unsafe-sysctls=net.core.somaxconn",
            "container-log-max-size=64Ki",
            "container-log-max-files=3",
            "container-log-monitor-interval=3s",
        ],
        registries: Some(REGISTRIES),
        ..Options::default()
    };
    let cluster = start(options);
    cluster.worker().host.script(FIREWALL);
    let [registry, mirror] = [5000, 5001].map(|port| Registry::start(&cluster.lab, port));
    Shared { cluster, registry, mirror }
});

/// A cluster of the binary under test.
pub(crate) fn start(options: Options<'_>) -> Cluster {
    Cluster::start(crate::SKIFF.as_ref(), options)
}

/// A namespace of the shared cluster.
pub(crate) struct Scenario(Namespace<'static>);

pub(crate) fn scenario(label: &str) -> Scenario {
    // Where Skiff has crashed, the remaining tests fail at once.
    for node in SHARED.cluster.nodes() {
        node.pid();
    }
    Scenario(SHARED.cluster.namespace(label))
}

impl Scenario {
    /// A folder on the node that outlives the scenario's pods.
    pub(crate) fn host_dir(&self) -> String {
        format!("/var/lib/scenarios/{}", self.name)
    }

    /// The line of a pod's spec that makes that folder the volume `host`.
    pub(crate) fn host_volume(&self) -> String {
        format!("volumes: [{{name: host, hostPath: {{path: {}, type: DirectoryOrCreate}}}}]", self.host_dir())
    }

    /// The lines that pods have written to the file `journal` there.
    pub(crate) fn journal(&self) -> Vec<String> {
        let journal = self.node.host.read(&format!("{}/journal", self.host_dir())).unwrap_or_default();
        journal.lines().map(str::to_owned).collect()
    }

    /// A port at the test's address that answers HTTP, and reports who asked with which request line.
    pub(crate) fn http_listener(&self) -> (u16, mpsc::Receiver<(SocketAddr, String)>) {
        let listener = self.cluster.lab.listen(0);
        let port = listener.local_addr().unwrap().port();
        let (sender, requests) = mpsc::channel();
        std::thread::spawn(move || {
            while let Ok((mut stream, peer)) = listener.accept() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                if sender.send((peer, head.into_iter().next().unwrap_or_default())).is_err() {
                    return;
                }
                let _ =
                    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            }
        });
        (port, requests)
    }
}

impl Deref for Scenario {
    type Target = Namespace<'static>;

    fn deref(&self) -> &Namespace<'static> {
        &self.0
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.cluster.nodes().for_each(Node::print_logs);
        }
    }
}

/// Waits until a node has nothing left of the pod with a UID.
#[track_caller]
pub(crate) fn wait_cleaned_up(node: &Node, uid: &str) {
    eventually("nothing is left of the pod", || expect_eq(node.traces(uid)?, Vec::<String>::new()));
}

/// Asserts that a text has a part.
#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

/// Asserts what the lines of a text are.
#[track_caller]
pub(crate) fn assert_lines(text: &str, expected: &[&str]) {
    assert_eq!(text.lines().collect::<Vec<_>>(), expected);
}
