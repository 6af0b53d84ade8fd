//! MariaDB with replicas, semi-synchronous unless told otherwise. The harness promotes as an orchestrator would: it
//! fences the old primary, takes the replica that has received most, and points the others at it.

use std::process::Command;

use skiff_test_support::hosts::done;
use skiff_testbed::{eventually, expect_eq};

use super::database::{Cause, Database, Interruption};
use super::mariadb::{self, execute, sql};
use crate::drive::machine::Machine;

/// With a timeout of a day, the primary never falls back to asynchronous replication.
const FLAGS: &str = "--log-bin=binlog --relay-log=relay --log-slave-updates --sync-binlog=1 --gtid-strict-mode \
    --rpl-semi-sync-master-wait-point=AFTER_SYNC --rpl-semi-sync-master-timeout=86400000 \
    --rpl-semi-sync-slave-kill-conn-timeout=1";

pub(super) struct SemiSync {
    nodes: Vec<Machine>,
    /// Each node's `server_id`. A rebuilt node needs a new one, or it would skip its own old transactions.
    ids: Vec<usize>,
    primary: usize,
    synchronous: bool,
}

impl SemiSync {
    pub(super) fn start(nodes: Vec<Machine>, synchronous: bool) -> SemiSync {
        mariadb::install(&nodes);
        let database = SemiSync { ids: (1..=nodes.len()).collect(), nodes, primary: 0, synchronous };
        (0..database.nodes.len()).for_each(|node| database.launch(node));
        database.replicas().for_each(|node| database.follow(node));
        database
    }

    fn replicas(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| *node != self.primary)
    }

    fn launch(&self, node: usize) {
        let role = match node == self.primary {
            true => format!("--rpl-semi-sync-master-enabled={}", u8::from(self.synchronous)),
            false => "--read-only".to_owned(),
        };
        let server = mariadb::server(&format!("{FLAGS} --server-id={} {role}", self.ids[node]));
        self.nodes[node].spawn(&format!("exec {server}"));
        eventually("MariaDB serves", || sql(&self.nodes[node], "SELECT 1"));
    }

    fn follow(&self, node: usize) {
        let statements = format!(
            "STOP SLAVE;
            SET GLOBAL rpl_semi_sync_master_enabled = 0;
            SET GLOBAL rpl_semi_sync_slave_enabled = {};
            SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos;
            CHANGE MASTER TO master_host = '{}', master_user = 'replicator', master_use_gtid = slave_pos,
                master_connect_retry = 1;
            START SLAVE",
            self.synchronous,
            self.nodes[self.primary].address(),
        );
        execute(&self.nodes[node], &statements);
    }

    fn await_position(&self, node: usize, position: &str) {
        let wait = format!("SELECT master_gtid_wait('{position}', 5)");
        eventually("the replica has caught up", || expect_eq(sql(&self.nodes[node], &wait)?, "0"));
    }

    /// A field of a replica's status.
    fn status(&self, node: usize, field: &str) -> String {
        let status =
            done(self.client(node).args(["--column-names", "--vertical", "--execute=SHOW SLAVE STATUS"]));
        let status = status.expect("the replica serves");
        let value = status.lines().find_map(|line| line.trim().strip_prefix(field)?.strip_prefix(':'));
        value.unwrap_or_default().trim().to_owned()
    }

    /// Has a replica apply all that it has received; returns the sequence number of that GTID.
    fn drain(&self, node: usize) -> u64 {
        execute(&self.nodes[node], "STOP SLAVE IO_THREAD");
        let received = self.status(node, "Gtid_IO_Pos");
        self.await_position(node, &received);
        received.rsplit('-').next().and_then(|number| number.parse().ok()).expect("a GTID")
    }
}

impl Database for SemiSync {
    fn nodes(&self) -> &[Machine] {
        &self.nodes
    }

    fn client(&self, node: usize) -> Command {
        mariadb::client(&self.nodes[node])
    }

    fn settle(&mut self) -> usize {
        let position = execute(&self.nodes[self.primary], "SELECT @@gtid_binlog_pos");
        for node in self.replicas() {
            eventually("the replica is connected", || {
                expect_eq(self.status(node, "Slave_IO_Running"), "Yes")
            });
            self.await_position(node, &position);
        }
        self.primary
    }

    fn promote(&mut self, old: usize, cause: Cause) -> usize {
        match cause {
            Cause::Switchover | Cause::Fence => {
                execute(&self.nodes[old], "SET GLOBAL read_only = 1");
                self.settle();
            }
            // It does not demote itself, and `read_only` would wait for the commits that hang.
            Cause::Partition => self.nodes[old].vanish(),
            Cause::Death => {}
        }
        if cause == Cause::Switchover {
            self.interrupt(old, Interruption::TerminateAll);
        }
        let new = self.replicas().max_by_key(|node| self.drain(*node)).expect("a replica");
        self.primary = new;
        let lead = format!(
            "STOP SLAVE; RESET SLAVE ALL; SET GLOBAL rpl_semi_sync_master_enabled = {}",
            self.synchronous
        );
        execute(&self.nodes[new], &lead);
        self.replicas().filter(|node| *node != old).for_each(|node| self.follow(node));
        execute(&self.nodes[new], "SET GLOBAL read_only = 0");
        new
    }

    fn rejoin(&mut self, old: usize, cause: Cause) {
        // It may have transactions that no other node has.
        if matches!(cause, Cause::Death | Cause::Partition) {
            mariadb::reset(&self.nodes[old]);
            self.ids[old] += self.nodes.len();
            self.nodes[old].reconnect();
            self.launch(old);
        }
        self.follow(old);
    }

    fn interrupt(&self, node: usize, how: Interruption) {
        mariadb::interrupt(&self.nodes[node], how);
    }

    fn crash(&self, node: usize) {
        self.nodes[node].kill_all();
        self.launch(node);
    }
}
