//! Finding the Postgres server that takes writes, among the hosts of an
//! endpoint.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{ConnectOptions, Row as _};

use super::postgres::failed;
use super::relay::PostgresDialer;
use super::{DbError, DbErrorKind};
use crate::endpoint::{Endpoint, PostgresEndpoint, PostgresTarget, PostgresTls};

/// What a server is, asked without a prepared statement, which a pooler might
/// not keep.
const ROLE: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' WHEN \
     current_setting('default_transaction_read_only') = 'on' THEN 'read-only' ELSE 'primary' END";

/// The hosts of an endpoint.
pub(super) struct Hosts {
    hosts: Vec<PostgresDialer>,
    mode: PostgresTls,
    target: PostgresTarget,
    limit: Duration,
    /// The endpoint, for errors.
    shown: String,
    /// The host that was connected to last. It is asked first: the one before
    /// it in the list may come back as what it was, but no more with the data.
    last: AtomicUsize,
}

impl Hosts {
    pub(super) fn new(endpoint: &PostgresEndpoint) -> Result<Self, DbError> {
        Ok(Self {
            hosts: PostgresDialer::all(endpoint).map_err(|error| failed(&error))?,
            mode: endpoint.ssl_mode,
            target: endpoint.target,
            limit: endpoint.connect_timeout,
            shown: format!("the database {}", Endpoint::Postgres(endpoint.clone())),
            last: AtomicUsize::new(0),
        })
    }

    /// Connects to the first host that will do.
    ///
    /// # Errors
    /// Why none does, for each. That all are standbys is [`DbErrorKind::Unreachable`]:
    /// one of them will be promoted.
    pub(super) async fn open(&self) -> Result<PgConnection, DbError> {
        let mut faults = Vec::new();
        for (at, host) in self.in_order() {
            match self.open_one(host).await {
                Ok(connection) => {
                    self.last.store(at, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(error) => faults.push((host, error.while_opening(&self.shown))),
            }
        }
        Err(self.fault_of_all(faults))
    }

    /// Each way to each host, that which was connected to last first.
    pub(super) fn ways(&self) -> Vec<(&PostgresDialer, PgSslMode)> {
        self.in_order()
            .flat_map(|(_, host)| host.ways(self.mode).iter().map(move |way| (host, *way)))
            .collect()
    }

    /// An error of one host, as one of the whole.
    pub(super) fn while_opening(&self, error: DbError) -> DbError {
        error.while_opening(&self.shown)
    }

    fn in_order(&self) -> impl Iterator<Item = (usize, &PostgresDialer)> {
        let count = self.hosts.len();
        let first = self.last.load(Ordering::Relaxed);
        (0..count).filter_map(move |n| {
            let at = (first + n) % count;
            self.hosts.get(at).map(|host| (at, host))
        })
    }

    async fn open_one(&self, host: &PostgresDialer) -> Result<PgConnection, DbError> {
        let mut denied = None;
        for way in host.ways(self.mode) {
            let opening = tokio::time::timeout(self.limit, self.open_as(host, *way)).await;
            let opened = opening.unwrap_or_else(|_| {
                let text = format!("no response within {:?}", self.limit);
                Err(DbError::new(DbErrorKind::Unreachable, text))
            });
            match opened {
                Err(error) if error.kind() == DbErrorKind::Denied => denied = denied.or(Some(error)),
                other => return other,
            }
        }
        Err(denied.unwrap_or_else(|| DbError::new(DbErrorKind::Other, "no connection method is available")))
    }

    async fn open_as(&self, host: &PostgresDialer, way: PgSslMode) -> Result<PgConnection, DbError> {
        let (mut connection, _) = host.connect(way, &connect).await.map_err(|error| failed(&error))?;
        let row = sqlx::raw_sql(ROLE).fetch_one(&mut connection).await.map_err(|error| failed(&error))?;
        let role: String = row.try_get_unchecked(0).map_err(|error| failed(&error))?;
        let refused = match role.as_str() {
            "standby" => "the server is a read-only standby and may be lagging",
            "read-only" if self.target == PostgresTarget::ReadWrite => {
                "its sessions are read-only by default (default_transaction_read_only is on)"
            }
            _ => return Ok(connection),
        };
        Err(DbError::new(DbErrorKind::Unreachable, refused))
    }

    /// One error for what each host said.
    fn fault_of_all(&self, mut faults: Vec<(&PostgresDialer, DbError)>) -> DbError {
        // The primary may be the one that could be asked whether the database is there.
        if let Some(at) = faults.iter().position(|(_, error)| error.kind() == DbErrorKind::Missing) {
            return faults.swap_remove(at).1;
        }
        if faults.len() == 1 {
            return faults.swap_remove(0).1;
        }
        let first = faults.first().map_or(DbErrorKind::Other, |(_, error)| error.kind());
        let alike = faults.iter().all(|(_, error)| error.kind() == first);
        let kind = if alike { first } else { DbErrorKind::Unreachable };
        let opening = format!("failed to open {}: ", self.shown);
        let each: Vec<String> = faults
            .iter()
            .map(|(host, error)| {
                let text = error.to_string();
                format!("{}: {}", host.name(), text.strip_prefix(&opening).unwrap_or(&text))
            })
            .collect();
        DbError::new(kind, format!("{opening}no usable host: {}", each.join("; ")))
    }
}

fn connect(options: PgConnectOptions) -> BoxFuture<'static, Result<PgConnection, sqlx::Error>> {
    Box::pin(async move { options.connect().await })
}
