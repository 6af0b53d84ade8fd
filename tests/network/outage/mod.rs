//! Three servers that are nodes, and an agent, under steady requests and writes: each server is killed and cut off
//! in turn, and then the cluster is restored from a snapshot. The pods serve throughout.

mod site;
mod traffic;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use skiff_test_support::hosts::done;
use skiff_testbed::{Namespace, Node, Options, eventually};

use crate::shared::{cluster_ips, start};
use site::{Site, Workloads, create_service_at};
use traffic::{Client, StopOnDrop, Writer, acknowledged, assert_served, assert_stored};

/// How long a write is given that must not succeed.
const REFUSED: Duration = Duration::from_secs(1);

struct Drill<'a> {
    ns: &'a Namespace<'a>,
    workloads: Workloads<'a>,
    /// One in the pod of each site, in their order; then one outside for each node's NodePort.
    clients: Vec<Client>,
    /// One for each server.
    writers: Vec<Writer<'a>>,
    began: Instant,
}

/// Runs a command of Skiff on a node to its success.
#[track_caller]
fn skiff(node: &Node, arguments: &[&str]) {
    done(node.host.command(crate::SKIFF).args(arguments)).unwrap();
}

impl<'a> Drill<'a> {
    fn new(ns: &'a Namespace<'a>) -> Drill<'a> {
        let workloads = Workloads::create(ns);
        let cluster_ip = (cluster_ips(&workloads.web)[0], 80).into();
        let node_port = crate::services::port(&workloads.web["spec"]["ports"][0]["nodePort"]);
        let inside = |site: &Site<'_>| {
            Client::new(format!("the pod on {}", site.node.name()), site.pod.netns(), cluster_ip, true)
        };
        let outside = |node: &Node| {
            let to = (node.host.ips()[0], node_port).into();
            Client::new(format!("the NodePort of {}", node.name()), ns.cluster.lab.netns(), to, false)
        };
        let clients: Vec<_> =
            workloads.sites.iter().map(inside).chain(ns.cluster.nodes().map(outside)).collect();
        clients.iter().for_each(|client| client.wait_served(ns));
        let writers = ns.cluster.servers.iter().map(|server| Writer::new(ns, server)).collect();
        Drill { ns, workloads, clients, writers, began: Instant::now() }
    }

    #[track_caller]
    fn assert_serving(&self, when: &str) {
        assert_served(&self.clients, when);
        self.workloads.sites.iter().for_each(|site| site.assert_untouched(when));
        println!("{:.0?}: serving {when}", self.began.elapsed());
    }

    fn stop(&self, server: usize, signal: &str) {
        self.ns.cluster.servers[server].end(signal);
    }

    fn wait_ready(&self, server: usize) {
        let site = &self.workloads.sites[server];
        eventually(&format!("{} is ready", site.node.name()), || {
            site.node.pid();
            self.ns.api.raw_at(site.node, "/readyz")
        });
        site.wait_dns("web", Some(cluster_ips(&self.workloads.web)[0]));
    }

    /// While a server is away, the others take writes and the other nodes see them. It catches up after `heal`.
    fn outage(&self, server: usize, what: &str, heal: impl FnOnce()) {
        let (sites, name) = (&self.workloads.sites, self.writers[server].server.name());
        let others = [1, 2].map(|step| &self.writers[(server + step) % 3]);
        assert!(self.writers[server].write(REFUSED).is_err(), "{name} took a write while {what}");
        others.iter().for_each(|writer| writer.wait_for_progress());
        let service = format!("{name}-{}", what.replace(' ', "-"));
        let ip = create_service_at(self.ns, others[0].server, &service);
        for site in sites.iter().filter(|site| site.node.name() != name) {
            site.wait_dns(&service, Some(ip));
        }
        self.assert_serving(&format!("while {name} is {what}"));

        heal();
        self.wait_ready(server);
        self.writers[server].wait_for_progress();
        sites[server].wait_dns(&service, Some(ip));
        self.assert_serving(&format!("after {name} was {what}"));
    }

    fn kill(&self, server: usize) {
        self.stop(server, "KILL");
        self.outage(server, "killed", || self.ns.cluster.servers[server].start());
    }

    /// Drops all TCP between a server and the others. The overlay is UDP, so every request has its path.
    fn cut_off(&self, server: usize) {
        let servers = &self.ns.cluster.servers;
        let (host, pid) = (&servers[server].host, servers[server].pid());
        let others = [1, 2].map(|step| servers[(server + step) % 3].host.address()).join(", ");
        host.script(&format!(
            "nft 'add table ip cut
            add chain ip cut in {{ type filter hook input priority 0; }}
            add chain ip cut out {{ type filter hook output priority 0; }}
            add rule ip cut in ip saddr {{ {others} }} ip protocol tcp drop
            add rule ip cut out ip daddr {{ {others} }} ip protocol tcp drop'"
        ));
        self.outage(server, "cut off", || drop(host.script("nft delete table ip cut")));
        assert_eq!(servers[server].pid(), pid);
    }

    /// The steps of docs/backup-restore.md. The agent keeps running.
    fn restore(&self, flags: &[&str]) {
        let servers = &self.ns.cluster.servers;
        (0..3).for_each(|server| self.stop(server, "TERM"));
        self.assert_serving("without servers");
        let reset =
            ["server", "--cluster-reset", "--cluster-reset-restore-path=newest", "--token-file=/etc/token"];
        skiff(&servers[0], &[&reset, flags].concat());
        servers[0].start();
        self.wait_ready(0);
        servers[1..].iter().for_each(Node::start);
        (1..3).for_each(|server| self.wait_ready(server));
    }

    /// Kills and cuts under writes, and takes a snapshot; gives the writes that it must have.
    fn survive_outages(&self) -> BTreeSet<String> {
        let stop = AtomicBool::new(false);
        let saved = std::thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            for writer in &self.writers {
                scope.spawn(|| writer.run(&stop));
            }
            for server in 0..3 {
                self.kill(server);
                self.cut_off(server);
            }
            let saved = acknowledged(&self.writers);
            skiff(self.ns.cluster.server(), &["etcd-snapshot", "save"]);
            // The revisions that a restore assigns again.
            self.writers.iter().for_each(Writer::wait_for_progress);
            saved
        });
        assert_stored(self.ns, &acknowledged(&self.writers));
        self.workloads.assert_same_pods();
        saved
    }
}

#[test]
fn pods_serve_while_each_server_is_killed_and_cut_off_and_the_cluster_is_restored() {
    let cluster = start(Options { servers: 3, agents: 1, ..Options::default() });
    cluster.server().host.script("cp /var/lib/skiff/server/token /etc/token");
    let ns = cluster.namespace("outage");
    let drill = Drill::new(&ns);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for client in &drill.clients {
            scope.spawn(|| client.run(&ns, &stop));
        }
        let saved = drill.survive_outages();

        // The same snapshot twice, as the report of the first restore suggests.
        for (name, flags) in [("rewound", &["--bump-revision=0"][..]), ("bumped", &[][..])] {
            let ip = drill.workloads.change(name);
            drill.assert_serving(&format!("before revisions are {name}"));
            drill.restore(flags);
            assert_stored(&ns, &saved);
            drill.workloads.wait_restored(name, ip);
            drill.assert_serving(&format!("after revisions were {name}"));
        }
        drill.workloads.change("last");
        drill.assert_serving("in the end");
        drill.workloads.assert_same_pods();
    });
}
