//! One seed: requests to several servers on one database, and the same to the model.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::StoreExt;
use skiff_store::conformance::support::*;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::etcdserverpb::compare::{CompareResult, TargetUnion};

use super::DIVERGED;
use super::model::{Change, Model};
use crate::base::Base;

/// Each round writes, compacts in a burst, and restarts a server.
const ROUNDS: usize = 3;
const WRITES: usize = 50;
/// Keys in use at a time. The window moves on, so that some deleted keys are never written again.
const WINDOW: usize = 8;
const WRITES_PER_KEY: usize = 6;
/// Longer than any run: leases end only when they are revoked.
const TTL: i64 = 3600;
/// Between two compactions of a burst, at most: a burst spans several rounds of the compactor.
const MAX_GAP_MICROS: u64 = 10_000;

struct Run<'a> {
    base: &'a Base,
    seed: u64,
    rng: StdRng,
    config: SqlConfig,
    servers: Vec<Arc<SqlStore>>,
    model: Model,
    writes: usize,
}

/// Panics where a server differs from the model.
pub(super) async fn run(base: &Base, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let config = SqlConfig {
        compaction_batch: [1, 4, 1000][rng.random_range(0..3)],
        request_timeout: DEADLINE,
        ..SqlConfig::default()
    };
    let mut servers = Vec::new();
    for _ in 0..rng.random_range(2..=3) {
        servers.push(base.server_with(config.clone()).await);
    }
    let model = Model::new(revision(&servers[0].range(everything()).await.expect("a range").header));
    let mut run = Run { base, seed, rng, config, servers, model, writes: 0 };
    for _ in 0..ROUNDS {
        for _ in 0..WRITES {
            run.write().await;
        }
        run.compact_in_a_burst().await;
        run.restart_one().await;
        run.compare_all().await;
    }
    run.finish().await;
}

impl Run<'_> {
    fn server(&mut self) -> Arc<SqlStore> {
        self.servers[self.rng.random_range(0..self.servers.len())].clone()
    }

    fn key(&self, offset: usize) -> String {
        format!("/k/{:04}", self.writes / WRITES_PER_KEY + offset)
    }

    async fn write(&mut self) {
        self.writes += 1;
        let server = self.server();
        let lease = self.model.leases.iter().copied().choose(&mut self.rng);
        let header = match (self.rng.random_range(0..100), lease) {
            (0..8, _) => {
                let id = self.writes as i64;
                self.model.leases.insert(id);
                grant(&*server, id, TTL).await.header
            }
            (8..13, Some(id)) => {
                self.model.revoke(id);
                server.lease_revoke(pb::LeaseRevokeRequest { id }).await.expect("a revocation").header
            }
            (13..18, _) => {
                let offset = self.rng.random_range(0..WINDOW);
                let (first, last) = (self.key(offset), self.key(offset + 2));
                let request = delete_request(&first, &format!("{last}\0"));
                self.model.apply(&[Change::Delete { first, last }]);
                server.delete_range(request).await.expect("a deletion").header
            }
            (18..45, _) => {
                let offset = self.rng.random_range(0..WINDOW);
                let key = self.key(offset);
                let request = delete_request(&key, "");
                self.model.apply(&[Change::Delete { first: key.clone(), last: key }]);
                server.delete_range(request).await.expect("a deletion").header
            }
            _ => self.transaction(&server, lease).await,
        };
        assert_eq!(revision(&header), self.model.revision(), "seed {}: a revision {DIVERGED}", self.seed);
    }

    /// Guarded by a key's mod revision, as Kubernetes does it; either branch changes several keys.
    async fn transaction(&mut self, server: &SqlStore, lease: Option<i64>) -> Option<pb::ResponseHeader> {
        let guard = self.key(WINDOW / 2);
        let holds = self.rng.random_bool(0.8);
        let modified = self.model.current().get(&guard).map_or(0, |pair| pair.mod_revision);
        let expected = TargetUnion::ModRevision(modified + i64::from(!holds));
        let (success, failure) = (self.changes(lease), self.changes(lease));
        let request = pb::TxnRequest {
            compare: vec![compare(&guard, CompareResult::Equal, expected)],
            success: success.iter().map(operation).collect(),
            failure: failure.iter().map(operation).collect(),
        };
        self.model.apply(if holds { &success } else { &failure });
        let response = server.txn(request).await.expect("a transaction");
        assert_eq!(response.succeeded, holds, "seed {}: the compare of {guard} {DIVERGED}", self.seed);
        response.header
    }

    /// Changes of one to four distinct keys.
    fn changes(&mut self, lease: Option<i64>) -> Vec<Change> {
        let mut keys: Vec<String> = (0..WINDOW).map(|offset| self.key(offset)).collect();
        keys.shuffle(&mut self.rng);
        keys.truncate(self.rng.random_range(1..=4));
        let change = |key: String| match self.rng.random_bool(0.25) {
            true => Change::Delete { first: key.clone(), last: key },
            false => {
                let lease = lease.filter(|_| self.rng.random_bool(0.3)).unwrap_or(0);
                Change::Put { key, value: self.writes.to_string(), lease }
            }
        };
        keys.into_iter().map(change).collect()
    }

    /// Compacts revision by revision without waiting for the database, so that compactions overlap.
    async fn compact_in_a_burst(&mut self) {
        let last = self.model.revision() - self.rng.random_range(1..8);
        for revision in self.model.oldest() + 1..=last {
            compact(&*self.server(), revision, false).await;
            self.model.compact(revision);
            tokio::time::sleep(Duration::from_micros(self.rng.random_range(0..MAX_GAP_MICROS))).await;
        }
    }

    /// The server may be in the middle of a compaction, which another one then finishes.
    async fn restart_one(&mut self) {
        let at = self.rng.random_range(0..self.servers.len());
        self.servers[at].stop().await;
        self.servers[at] = self.base.server_with(self.config.clone()).await;
    }

    async fn compare_all(&self) {
        for (number, server) in self.servers.iter().enumerate() {
            self.compare(server, &format!("server {number}")).await;
        }
    }

    /// Compacts everything, and compares a new replica too: it knows only the rows that are left.
    async fn finish(mut self) {
        let last = self.model.revision();
        compact(&*self.server(), last, true).await;
        self.model.compact(last);
        self.compare_all().await;
        let fresh = self.base.server_with(self.config.clone()).await;
        self.compare(&fresh, "a new replica").await;
        for server in self.servers.iter().chain([&fresh]) {
            server.stop().await;
        }
    }

    /// Compares every revision that can be read, and the leases.
    async fn compare(&self, server: &SqlStore, name: &str) {
        let (model, context) = (&self.model, format!("seed {}: {name} {DIVERGED}", self.seed));
        for at in model.oldest()..=model.revision() {
            let found =
                server.range(pb::RangeRequest { revision: at, ..everything() }).await.expect("a range");
            assert_eq!(revision(&found.header), model.revision(), "{context} in its revision");
            let expected: Vec<String> = model.at(at).keys().cloned().collect();
            assert_eq!(keys(&found), expected, "{context} in its keys at revision {at}");
            for (found, expected) in found.kvs.iter().zip(model.at(at).values()) {
                assert_eq!(found, expected, "{context} at revision {at}");
            }
        }
        let leases = server.lease_leases(pb::LeaseLeasesRequest {}).await.expect("the leases").leases;
        let leases: std::collections::BTreeSet<i64> = leases.iter().map(|lease| lease.id).collect();
        assert_eq!(leases, model.leases, "{context} in its leases");
        for lease in leases {
            assert_eq!(lease_keys(server, lease).await, model.keys_of(lease), "{context} in lease {lease}");
        }
    }
}

fn operation(change: &Change) -> pb::RequestOp {
    match change {
        Change::Put { key, value, lease } => op(pb::request_op::Request::RequestPut(pb::PutRequest {
            lease: *lease,
            ..put_request(key, value)
        })),
        Change::Delete { first, last } if first == last => op_delete(first, ""),
        Change::Delete { first, last } => op_delete(first, &format!("{last}\0")),
    }
}
