//! Reads the identity in an SQL database without opening a store on it. That would write: it takes an outdated copy for
//! a database that has lost commits, and raises its revision.

use skiff_sql::db::{self, Database, PoolOptions, Row};
use skiff_sql::endpoint::Endpoint;

use super::record::{Found, Stored};
use super::{ClusterIdentity, KEY, NAMESPACE_KEY};

impl ClusterIdentity {
    /// `None` also if the tables are missing or damaged.
    pub(crate) async fn in_database(db: &dyn Database) -> Option<ClusterIdentity> {
        match value(db, KEY).await {
            Some(record) => ClusterIdentity::of_record(&record),
            None => ClusterIdentity::of_namespace(&value(db, NAMESPACE_KEY).await?),
        }
    }
}

impl Found {
    /// `None` unless this is a database that responds and has the record.
    pub(super) async fn peek(endpoint: &Endpoint) -> Option<Found> {
        let db =
            db::connect(endpoint, &PoolOptions { create: false, ..PoolOptions::default() }).await.ok()?;
        let record = value(db.as_ref(), KEY).await;
        let head = first_row(db.as_ref(), "SELECT cluster_id, revision FROM skiff_head").await;
        db.close().await;
        let (stored, head) = (Stored::decode(&record?)?, head?);
        Some(Found {
            identity: Some(stored.identity.clone()),
            record: Some((stored, 0)),
            is_empty: false,
            store: head.int(0).ok()?.cast_unsigned(),
            revision: head.int(1).ok()?,
        })
    }
}

/// A key's latest value.
async fn value(db: &dyn Database, key: &'static str) -> Option<Vec<u8>> {
    let query = format!("SELECT value FROM kine WHERE name = '{key}' ORDER BY id DESC LIMIT 1");
    Some(first_row(db, &query).await?.bytes(0).ok()?.to_vec())
}

async fn first_row(db: &dyn Database, query: &str) -> Option<Row> {
    db.session().await.ok()?.query(query, &[]).await.ok()?.into_iter().next()
}
