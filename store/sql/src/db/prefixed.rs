//! A second store in the database of another: the names of its tables have a prefix.
//!
//! A restore writes there when the account may create neither a database nor a schema. The statements are the
//! store's own, with values as arguments, so replacing whole words in them is safe.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{Database, DbError, Dialect, DialectKind, Listener, Row, Session, Value};
use crate::core::schema::TABLES;
use crate::endpoint::Endpoint;

/// The setting of an endpoint that carries the prefix. No text parses to it, for it has a space.
const SETTING: &str = "table prefix";

fn settings(endpoint: &mut Endpoint) -> Option<&mut Vec<(String, String)>> {
    match endpoint {
        Endpoint::Postgres(postgres) => Some(&mut postgres.settings),
        Endpoint::Mysql(mysql) => Some(&mut mysql.variables),
        Endpoint::Sqlite(_) | Endpoint::Etcd(_) => None,
    }
}

/// The endpoint of the store with `prefix` in the database of `endpoint`, on Postgres, MySQL or MariaDB.
pub(crate) fn with_table_prefix(endpoint: &Endpoint, prefix: &str) -> Endpoint {
    let mut endpoint = endpoint.clone();
    if let Some(settings) = settings(&mut endpoint) {
        settings.push((SETTING.to_owned(), prefix.to_owned()));
    }
    endpoint
}

/// Undoes [`with_table_prefix`]; `None` for any other endpoint.
pub(super) fn split(endpoint: &Endpoint) -> Option<(Endpoint, String)> {
    let mut endpoint = endpoint.clone();
    let (_, prefix) = settings(&mut endpoint)?.pop_if(|(name, _)| name == SETTING)?;
    Some((endpoint, prefix))
}

/// The store with `prefix` in `db`.
pub(super) fn wrap(db: Arc<dyn Database>, prefix: String) -> Arc<dyn Database> {
    let names = Names { prefix, with_indexes: db.dialect().kind() == DialectKind::Postgres };
    Arc::new(Prefixed { inner: db, names })
}

#[derive(Clone)]
struct Names {
    prefix: String,
    /// On Postgres the names of indexes are unique in a schema, not only in a table.
    with_indexes: bool,
}

impl Names {
    fn rewrite(&self, sql: &str) -> String {
        let ends_word = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        let mut rewritten = String::with_capacity(sql.len());
        for piece in sql.split_inclusive(ends_word) {
            let word = piece.trim_end_matches(ends_word);
            let is_index = word.ends_with("index") && TABLES.iter().any(|table| word.starts_with(table));
            if TABLES.contains(&word) || (self.with_indexes && is_index) {
                rewritten.push_str(&self.prefix);
            }
            rewritten.push_str(piece);
        }
        rewritten
    }
}

struct Prefixed<T> {
    inner: T,
    names: Names,
}

#[async_trait]
impl Database for Prefixed<Arc<dyn Database>> {
    fn dialect(&self) -> &dyn Dialect {
        self.inner.dialect()
    }

    async fn session(&self) -> Result<Box<dyn Session>, DbError> {
        Ok(Box::new(Prefixed { inner: self.inner.session().await?, names: self.names.clone() }))
    }

    /// Notifications are those of the other store.
    async fn listen(&self, _channel: &str) -> Result<Option<Box<dyn Listener>>, DbError> {
        Ok(None)
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}

#[async_trait]
impl Session for Prefixed<Box<dyn Session>> {
    async fn query(&mut self, sql: &str, args: &[Value]) -> Result<Vec<Row>, DbError> {
        self.inner.query(&self.names.rewrite(sql), args).await
    }

    async fn execute(&mut self, sql: &str, args: &[Value]) -> Result<u64, DbError> {
        self.inner.execute(&self.names.rewrite(sql), args).await
    }

    async fn begin(&mut self) -> Result<(), DbError> {
        self.inner.begin().await
    }

    async fn begin_short(&mut self) -> Result<(), DbError> {
        self.inner.begin_short().await
    }

    async fn begin_snapshot(&mut self) -> Result<(), DbError> {
        self.inner.begin_snapshot().await
    }

    async fn commit(&mut self) -> Result<(), DbError> {
        self.inner.commit().await
    }

    async fn commit_as(&mut self, name: &str) -> Result<(), DbError> {
        self.inner.commit_as(name).await
    }

    async fn wait_until_durable(&mut self, name: &str) -> Result<(), DbError> {
        self.inner.wait_until_durable(name).await
    }

    fn commit_needs_proof(&self) -> bool {
        self.inner.commit_needs_proof()
    }

    async fn rollback(&mut self) -> Result<(), DbError> {
        self.inner.rollback().await
    }

    fn in_transaction(&self) -> bool {
        self.inner.in_transaction()
    }

    fn discard(&mut self) {
        self.inner.discard();
    }

    fn set_limit(&mut self, limit: Duration) {
        self.inner.set_limit(limit);
    }
}
