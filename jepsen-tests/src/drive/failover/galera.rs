//! Galera. Every node takes writes; the "primary" is the one that HAProxy, or the first server's name, leads to.

use std::process::Command;

use skiff_test_support::needs::Need;
use skiff_testbed::{eventually, expect_eq, require};

use super::database::{Cause, Database, Interruption};
use super::mariadb::{self, execute, sql};
use crate::drive::machine::{Machine, quote};

pub(super) struct Galera {
    nodes: Vec<Machine>,
    primary: usize,
}

impl Galera {
    pub(super) fn start(nodes: Vec<Machine>) -> Galera {
        mariadb::install(&nodes);
        let galera = Galera { nodes, primary: 0 };
        for (at, node) in galera.nodes.iter().enumerate() {
            let role = if at == 0 { "--wsrep-new-cluster" } else { "" };
            node.spawn(&format!("exec {} {role}", galera.server(at)));
            galera.await_synced(at, at + 1);
        }
        galera
    }

    fn server(&self, node: usize) -> String {
        let all: Vec<_> = self.nodes.iter().map(|node| node.address()).collect();
        mariadb::server(&format!(
            "--wsrep-on --wsrep-provider={} --wsrep-cluster-address=gcomm://{} --wsrep-node-address={} \
             --wsrep-provider-options='gcache.size=16M;pc.recovery=false' --innodb-autoinc-lock-mode=2",
            quote(&Need::Galera.program("libgalera_smm.so")),
            all.join(","),
            all[node],
        ))
    }

    /// Starts a stopped node at the position that InnoDB recovers, as its systemd unit does.
    fn recover(&self, node: usize) {
        let server = self.server(node);
        self.nodes[node].spawn(&format!(
            "position=$({server} --wsrep-recover 2>&1 | sed -n 's/.*Recovered position: //p')
            exec {server} --wsrep-start-position=$position"
        ));
    }

    /// Waits until a node serves in a primary component of this size.
    fn await_synced(&self, node: usize, size: usize) {
        let status =
            "SHOW STATUS WHERE variable_name RLIKE 'wsrep_(cluster_size|cluster_status|local_state_comment)'";
        eventually("the Galera node is synced", || {
            // A node aborts if its state transfer fails.
            if self.nodes[node].is_idle() {
                self.recover(node);
            }
            let rows = sql(&self.nodes[node], status)?;
            let mut values: Vec<_> = rows.lines().filter_map(|row| row.split('\t').nth(1)).collect();
            values.sort_unstable();
            expect_eq(values.join(" "), format!("{size} Primary Synced"))
        });
    }
}

impl Database for Galera {
    fn nodes(&self) -> &[Machine] {
        &self.nodes
    }

    fn client(&self, node: usize) -> Command {
        mariadb::client(&self.nodes[node])
    }

    fn settle(&mut self) -> usize {
        (0..self.nodes.len()).for_each(|node| self.await_synced(node, self.nodes.len()));
        self.primary
    }

    fn promote(&mut self, old: usize, cause: Cause) -> usize {
        match cause {
            Cause::Switchover => drop(execute(&self.nodes[old], "SHUTDOWN")),
            Cause::Fence => drop(eventually("the node is read-only", || {
                sql(&self.nodes[old], "SET GLOBAL read_only = 1")
            })),
            Cause::Death | Cause::Partition => {}
        }
        self.primary = (old + 1) % self.nodes.len();
        self.await_synced(self.primary, self.nodes.len() - usize::from(cause != Cause::Fence));
        self.primary
    }

    fn rejoin(&mut self, old: usize, cause: Cause) {
        let node = &self.nodes[old];
        node.reconnect();
        match cause {
            Cause::Switchover | Cause::Death => {
                eventually("the node has stopped", || require(node.is_idle(), "it runs"));
                self.recover(old);
            }
            Cause::Fence => drop(execute(node, "SET GLOBAL read_only = 0")),
            Cause::Partition => {}
        }
    }

    fn interrupt(&self, node: usize, how: Interruption) {
        mariadb::interrupt(&self.nodes[node], how);
    }

    fn crash(&self, node: usize) {
        self.nodes[node].kill_all();
        self.await_synced(node, self.nodes.len());
    }
}
