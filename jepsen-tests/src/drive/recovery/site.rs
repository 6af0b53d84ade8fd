//! All that the owner has: hosts, a share, a bucket and PostgreSQL. Hosts and the database start at their first use.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use serde_json::json;
use skiff_test_support::databases::{PostgresServer, Scratch};
use skiff_test_support::hosts::done;
use skiff_testbed::Lab;
use tempfile::TempDir;

use super::bucket::Bucket;
use super::model::Hosts;
use super::options::Plant;
use super::server::{SHARE, Server};
use crate::drive::database;
use crate::drive::machine::{Machine, quote};
use crate::drive::target::Database;

pub(super) const VIP: &str = "10.77.0.100";
pub(super) const TRANSCRIPT: &str = "transcript.txt";
const BUCKET_HOST: u8 = 20;

/// Every command of a run with its output, written as it goes.
#[derive(Clone)]
pub(super) struct Transcript {
    path: PathBuf,
    began: Instant,
}

impl Transcript {
    pub(super) fn note(&self, text: &str) {
        let line =
            format!("{:6.1} {}\n", self.began.elapsed().as_secs_f64(), text.replace('\n', "\n           "));
        let file = File::options().create(true).append(true).open(&self.path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the transcript");
    }
}

/// Indexing it by a host gives the server that was installed there.
pub(super) struct Site<'a> {
    lab: &'a Lab,
    binary: &'a Path,
    plant: Option<Plant>,
    out: &'a Path,
    pub(super) servers: BTreeMap<u8, Server>,
    pub(super) bucket: Bucket,
    pub(super) transcript: Transcript,
    share: TempDir,
    postgres: OnceCell<(PostgresServer, Scratch)>,
}

impl<'a> Site<'a> {
    /// The calling thread must be in the lab's network.
    pub(super) fn new(lab: &'a Lab, binary: &'a Path, plant: Option<Plant>, out: &'a Path) -> Site<'a> {
        let transcript = Transcript { path: out.join(TRANSCRIPT), began: Instant::now() };
        let bucket = Bucket::start(Machine::new(lab.host(BUCKET_HOST, None), "bucket", out));
        // The one directory that all hosts can write to.
        let share = TempDir::with_prefix_in("skiff-share-", "/tmp").expect("a directory for the share");
        let (servers, postgres) = Default::default();
        Site { lab, binary, plant, out, servers, bucket, transcript, share, postgres }
    }

    /// Leaves a host without data, and with the settings that every server has.
    pub(super) fn install(&mut self, host: u8) {
        if let Some(server) = self.servers.get(&host) {
            return server.wipe();
        }
        let machine = Machine::new(self.lab.host(host, None), "skiff", self.out);
        let mut server = Server::new(machine, host, self.binary, self.plant, self.transcript.clone());
        server.configure(self.bucket.settings());
        server.configure(json!({
            "secrets-encryption": true,
            // A scheduled snapshot would be a backup that the model does not know.
            "etcd-snapshot-schedule-cron": "@every 24h",
            // The rest saves CPU, so that many sequences run at once.
            "disable-agent": true,
            "disable-scheduler": true,
            "disable-controller-manager": true,
            "disable-cloud-controller": true,
            "disable-helm-controller": true,
            "disable": ["coredns", "local-storage", "metrics-server", "runtimes", "servicelb", "traefik"],
        }));
        self.servers.insert(host, server);
    }

    pub(super) fn mount_share(&self, host: u8) {
        if !self[host].has_share() {
            self[host]
                .script(&format!("mkdir -p {SHARE}; mount --bind {} {SHARE}", quote(self.share.path())));
        }
    }

    pub(super) fn share_files(&self) -> BTreeSet<String> {
        let files = fs::read_dir(&self.share).expect("the share").flatten();
        files.map(|file| file.file_name().to_string_lossy().into_owned()).collect()
    }

    fn postgres(&self) -> &PostgresServer {
        let start = || {
            let dir = Scratch::new("skiff-jepsen-");
            match database::Server::start_for_hosts(Database::Postgres, dir.path()).expect("PostgreSQL") {
                database::Server::Postgres(server) => (server, dir),
                _ => unreachable!("PostgreSQL was asked for"),
            }
        };
        &self.postgres.get_or_init(start).0
    }

    /// The endpoint of the database with this number; none for 0, the embedded etcd.
    pub(super) fn endpoint(&self, database: usize) -> Option<String> {
        let endpoint = || self.postgres().endpoint(&format!("skiff{database}"));
        (database != 0).then(|| endpoint().replace("127.0.0.1", Lab::ADDRESS))
    }

    pub(super) fn drop_database(&self, database: usize) {
        let statement = format!("DROP DATABASE skiff{database} WITH (FORCE)");
        self.transcript.note(&statement);
        let mut psql = Command::new(PostgresServer::psql());
        done(psql.args([&self.postgres().endpoint("postgres"), "-c", &statement])).expect("psql");
    }

    /// Drops every frame between the two groups, ARP too. Both still reach the bucket and the database.
    pub(super) fn partition(&self, one: &Hosts, other: &Hosts) {
        let [one, other] = [one, other]
            .map(|hosts| hosts.iter().map(|host| format!("port{host}")).collect::<Vec<_>>().join(","));
        let rule = |from, to| format!("iifname {{ {from} }} oifname {{ {to} }} drop; ");
        let rules = rule(&one, &other) + &rule(&other, &one);
        self.nft(&format!(
            "table bridge split {{ chain cut {{ type filter hook forward priority 0; {rules}}}; }}"
        ));
    }

    pub(super) fn heal(&self) {
        self.nft("delete table bridge split");
    }

    fn nft(&self, script: &str) {
        self.transcript.note(&format!("nft {script}"));
        done(self.lab.command("nft").arg(script)).expect("the bridge's filter");
    }
}

impl Index<u8> for Site<'_> {
    type Output = Server;

    fn index(&self, host: u8) -> &Server {
        &self.servers[&host]
    }
}

impl IndexMut<u8> for Site<'_> {
    fn index_mut(&mut self, host: u8) -> &mut Server {
        self.servers.get_mut(&host).expect("the host is installed")
    }
}
