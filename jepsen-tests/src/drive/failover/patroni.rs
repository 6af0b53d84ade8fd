//! PostgreSQL under Patroni, whose DCS is a `skiff etcd`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_test_support::Client;
use skiff_test_support::hosts::done;
use skiff_test_support::needs::Need;
use skiff_test_support::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use skiff_test_support::wait::Poll;
use skiff_testbed::{eventually, expect_eq, require};
use tokio::runtime::Handle;

use super::database::{Cause, Database, Interruption};
use crate::drive::machine::{Machine, as_user, quote};

/// In memory, on each host.
const HOME: &str = "/run/postgres";
/// Patroni's keys in the DCS.
const KEYS: &str = "/service/skiff";
/// Often, since the outage is measured from there.
const PROMOTION: Poll = Poll::new(Duration::from_secs(180), Duration::from_millis(20));
/// For attempts that start several programs.
const SELDOM: Poll = Poll::new(Duration::from_secs(180), Duration::from_millis(700));

pub(super) struct Patroni {
    nodes: Vec<Machine>,
    synchronous: bool,
    dcs: Client,
    _dcs_host: Machine,
}

impl Patroni {
    pub(super) fn start(nodes: Vec<Machine>, dcs_host: Machine, skiff: &Path, synchronous: bool) -> Patroni {
        let dcs = format!("{}:2379", dcs_host.address());
        let urls = format!("--listen-client-urls=http://{dcs} --advertise-client-urls=http://{dcs}");
        dcs_host.spawn(&format!("exec {} etcd --data-dir=/run/dcs {urls}", quote(skiff)));
        let mut patroni = Patroni { nodes, synchronous, dcs: Client::new(&dcs), _dcs_host: dcs_host };
        eventually("the DCS serves", || patroni.read_key("leader"));
        for node in &patroni.nodes {
            node.write(&format!("{HOME}/patroni.yml"), config(node, &dcs, synchronous).to_string());
            node.script(&format!("chown -R postgres: {HOME}"));
            launch(node);
        }
        let primary = patroni.settle();
        for statement in ["CREATE USER skiff", "CREATE DATABASE skiff OWNER skiff"] {
            patroni.sql(primary, statement).expect("the account and its database");
        }
        patroni
    }

    fn sql(&self, node: usize, statement: &str) -> Result<String, String> {
        let rows = done(self.client(node).args(["-d", "postgres", "-c", statement]));
        rows.map(|rows| rows.trim().to_owned()).map_err(|error| error.to_string())
    }

    /// Empty where there is none.
    fn read_key(&self, key: &str) -> Result<String, String> {
        let request = RangeRequest { key: format!("{KEYS}/{key}").into(), ..Default::default() };
        let found = Handle::current().block_on(self.dcs.range(request)).map_err(|error| error.to_string())?;
        Ok(found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into()).unwrap_or_default())
    }

    fn read_json(&self, key: &str) -> Result<Value, String> {
        serde_json::from_str(&self.read_key(key)?).map_err(|error| format!("{key}: {error}"))
    }

    fn leader(&self) -> Result<usize, String> {
        let name = self.read_key("leader")?;
        self.nodes.iter().position(|node| node.name() == name).ok_or_else(|| "no leader".to_owned())
    }

    /// Spares the standbys the wait for a dead leader's lease, which would hide how long the servers take to notice.
    fn expire_leader(&self) {
        let request = DeleteRangeRequest { key: format!("{KEYS}/leader").into(), ..Default::default() };
        Handle::current().block_on(self.dcs.delete_range(request)).expect("the DCS serves");
    }

    /// Leaves PostgreSQL running.
    fn kill_patroni(&self, node: usize) {
        self.nodes[node].kill(|process| process.arguments.iter().any(|word| word == "patroni.yml"));
    }

    /// Whether every standby has what the primary has now.
    fn is_replicated(&self, primary: usize) -> Result<(), String> {
        let position = self.sql(primary, "SELECT pg_current_wal_flush_lsn()")?;
        let standbys = format!(
            "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND flush_lsn >= '{position}'"
        );
        expect_eq(self.sql(primary, &standbys)?, (self.nodes.len() - 1).to_string())
    }

    fn fence(&self, node: usize) {
        self.sql(node, "ALTER SYSTEM SET default_transaction_read_only = on").expect("the setting");
        self.sql(node, "SELECT pg_reload_conf()").expect("the reload");
        let fenced = eventually("the primary is read-only", || {
            expect_eq(self.sql(node, "SHOW default_transaction_read_only")?, "on")?;
            self.sql(node, "SELECT now()")
        });
        let older = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE usename = 'skiff' AND xact_start < '{fenced}'"
        );
        eventually("older transactions have ended", || expect_eq(self.sql(node, &older)?, "0"));
        eventually("the standbys have everything", || self.is_replicated(node));
    }
}

impl Database for Patroni {
    fn nodes(&self) -> &[Machine] {
        &self.nodes
    }

    fn client(&self, node: usize) -> Command {
        let mut psql = self.nodes[node].command("timeout");
        psql.arg("120").arg(Need::Postgres.program("psql"));
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-h", HOME, "-U", "postgres", "-d", "skiff"]);
        psql
    }

    fn settle(&mut self) -> usize {
        SELDOM.until_steady("Patroni can fail over", || {
            let primary = self.leader()?;
            for node in &self.nodes {
                let member = self.read_json(&format!("members/{}", node.name()))?;
                let has_role = (member["role"] == "replica") != (node.name() == self.nodes[primary].name());
                require(member["state"] == "running" && has_role, &member)?;
            }
            if self.synchronous {
                let sync = self.read_json("sync")?;
                require(
                    sync["leader"] == self.nodes[primary].name() && sync["sync_standby"].is_string(),
                    &sync,
                )?;
            }
            self.is_replicated(primary).map(|()| primary)
        })
    }

    fn promote(&mut self, old: usize, cause: Cause) -> usize {
        match cause {
            // What `patronictl switchover` leaves in the DCS.
            Cause::Switchover => {
                let value = json!({"leader": self.nodes[old].name()}).to_string().into();
                let request =
                    PutRequest { key: format!("{KEYS}/failover").into(), value, ..Default::default() };
                Handle::current().block_on(self.dcs.put(request)).expect("the DCS serves");
            }
            Cause::Fence => {
                self.fence(old);
                self.kill_patroni(old);
                self.expire_leader();
            }
            Cause::Death => self.expire_leader(),
            Cause::Partition => {}
        }
        PROMOTION.until("a standby is promoted", || {
            let recovers =
                |node: &usize| self.nodes[*node].path(&format!("{HOME}/data/standby.signal")).exists();
            let new = (0..self.nodes.len())
                .find(|node| *node != old && !recovers(node))
                .ok_or("all are standbys")?;
            expect_eq(self.leader()?, new).map(|()| new)
        })
    }

    fn rejoin(&mut self, old: usize, cause: Cause) {
        let node = &self.nodes[old];
        node.reconnect();
        if matches!(cause, Cause::Fence | Cause::Death) {
            node.kill_all();
            node.script(&format!(": > {HOME}/data/postgresql.auto.conf"));
            launch(node);
        }
    }

    fn interrupt(&self, node: usize, how: Interruption) {
        let (action, condition) = match how {
            Interruption::TerminateAll => ("terminate", "true"),
            Interruption::TerminateWaiting => ("terminate", "wait_event = 'SyncRep'"),
            Interruption::CancelWaiting => ("cancel", "wait_event = 'SyncRep'"),
        };
        let sessions = format!("pg_stat_activity WHERE usename = 'skiff' AND {condition}");
        self.sql(node, &format!("SELECT pg_{action}_backend(pid) FROM {sessions}"))
            .expect("the primary serves");
    }

    fn crash(&self, node: usize) {
        // It would find no standby connected, and so allow none to be promoted.
        self.kill_patroni(node);
        // The postmaster then ends every backend, and recovers from the WAL.
        self.nodes[node].kill(|process| process.program().contains("checkpointer"));
        eventually("PostgreSQL has recovered", || self.sql(node, "SELECT 1"));
    }

    fn partition(&self, node: usize) {
        self.stall(node);
        self.nodes[node].drop_packets(&["tcp dport 2379", "tcp sport 2379"]);
    }
}

fn launch(node: &Machine) {
    let patroni = as_user("postgres", &Need::Patroni.program("patroni"));
    node.spawn(&format!("cd {HOME}; HOME={HOME} exec {patroni} patroni.yml"));
}

fn config(node: &Machine, dcs: &str, synchronous: bool) -> Value {
    let [api, sql] = [8008, 5432].map(|port| format!("{}:{port}", node.address()));
    json!({
        "scope": "skiff",
        "name": node.name(),
        "restapi": {"listen": api, "connect_address": api},
        "etcd3": {"host": dcs},
        // The device would be the machine's own.
        "watchdog": {"mode": "off"},
        "bootstrap": {
            "initdb": [{"encoding": "UTF8"}, {"wal-segsize": "1"}],
            "dcs": {
                "ttl": 20,
                "loop_wait": 1,
                "retry_timeout": 7,
                "maximum_lag_on_failover": 1 << 30,
                "synchronous_mode": synchronous,
                "synchronous_mode_strict": synchronous,
                "postgresql": {"use_pg_rewind": true, "use_slots": false},
            },
        },
        "postgresql": {
            "listen": sql,
            "connect_address": sql,
            "use_unix_socket": true,
            "data_dir": format!("{HOME}/data"),
            "bin_dir": Need::Postgres.program("postgres").parent(),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "pg_hba": ["local all,replication all trust", "host all,replication all samenet trust"],
            "basebackup": {"checkpoint": "fast"},
            "remove_data_directory_on_rewind_failure": true,
            "parameters": {
                "unix_socket_directories": HOME,
                "shared_buffers": "16MB",
                // It goes with the host, while /dev/shm is the machine's.
                "dynamic_shared_memory_type": "sysv",
                "wal_retrieve_retry_interval": "500ms",
            },
        },
    })
}
