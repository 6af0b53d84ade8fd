//! Finding the Postgres server that takes writes, among the hosts of an
//! endpoint.
//!
//! Unlike libpq, this asks all hosts at once, so that a dead one delays nothing. Of two that both take writes, as when
//! an old primary comes back, it takes the one that was promoted last.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use skiff_store::failpoint::{Bug, is_planted};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Row as _};

use super::postgres::failed;
use super::relay::PostgresDialer;
use super::{DbError, DbErrorKind};
use crate::endpoint::{Endpoint, PostgresEndpoint, PostgresTarget, PostgresTls};

/// What a server is, asked without a prepared statement, which a pooler might
/// not keep.
const ROLE: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' WHEN \
     current_setting('default_transaction_read_only') = 'on' THEN 'read-only' ELSE 'primary' END";

/// How long the other hosts may take if one will do, and how long that of the last connection is asked alone.
const GRACE: Duration = Duration::from_secs(2);
const HEAD_START: Duration = Duration::from_millis(250);
/// While a host is silent, the others are asked again at this interval: one may have been promoted.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A host that took a connection.
#[derive(Clone, PartialEq, Eq)]
struct Found {
    at: usize,
    is_writable: bool,
    /// The system identifier and the timeline, if the endpoint has several hosts and the account may ask.
    history: Option<(String, u32)>,
}

impl Found {
    fn was_promoted_after(&self, other: &Found) -> bool {
        matches!((&self.history, &other.history), (Some(ours), Some(theirs)) if ours.0 == theirs.0 && ours.1 > theirs.1)
    }

    /// Of equals, the host at `last` is preferred, and then the first in the list.
    fn is_better_than(&self, other: &Found, last: usize) -> bool {
        let rank = |a: &Found, b: &Found| (!a.is_writable, b.was_promoted_after(a), a.at != last, a.at);
        rank(self, other) < rank(other, self)
    }
}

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
    last: Mutex<Option<Found>>,
}

impl Hosts {
    pub(super) fn new(endpoint: &PostgresEndpoint) -> Result<Self, DbError> {
        Ok(Self {
            hosts: PostgresDialer::all(endpoint).map_err(|error| failed(&error))?,
            mode: endpoint.ssl_mode,
            target: endpoint.target,
            limit: endpoint.connect_timeout,
            shown: format!("the database {}", Endpoint::Postgres(endpoint.clone())),
            last: Mutex::default(),
        })
    }

    /// Connects to the best host; with `trust_last` to that of the last connection, if it is as it was.
    ///
    /// # Errors
    /// Why none does, for each. That all are standbys is [`DbErrorKind::Unreachable`]:
    /// one of them will be promoted.
    pub(super) async fn open(&self, trust_last: bool) -> Result<PgConnection, DbError> {
        let last = self.last.lock().clone();
        let trusted = last.as_ref().filter(|_| trust_last || is_planted(Bug::SqlWritesToFencedPrimary));
        let attempt = |at: usize, delay: Duration| async move {
            tokio::time::sleep(delay).await;
            (at, self.open_one(at).await)
        };
        let delay = |at| if trusted.is_some_and(|last| last.at != at) { HEAD_START } else { Duration::ZERO };
        let mut attempts: FuturesUnordered<_> =
            (0..self.hosts.len()).map(|at| attempt(at, delay(at))).collect();
        let mut outcomes: Vec<Option<Result<(), DbError>>> = vec![None; self.hosts.len()];
        let mut best: Option<(Found, PgConnection)> = None;
        let mut grace = pin!(tokio::time::sleep(GRACE));
        while outcomes.iter().any(Option::is_none) {
            let next = tokio::select! {
                biased;
                next = attempts.next() => next,
                () = &mut grace, if best.is_some() => None,
            };
            let Some((at, opened)) = next else { break };
            let opened = opened.and_then(|opened| match &last {
                Some(last) if last.was_promoted_after(&opened.0) => Err(DbError::new(
                    DbErrorKind::Unreachable,
                    "the server is a former primary: its timeline is older than that of the last connection",
                )),
                _ => Ok(opened),
            });
            outcomes[at] = Some(opened.as_ref().map(drop).map_err(DbError::clone));
            match opened {
                Ok((found, connection)) => {
                    let is_final = found.is_writable
                        && (trusted == Some(&found)
                            || last.as_ref().is_some_and(|last| found.was_promoted_after(last)));
                    let last = last.as_ref().map_or(0, |last| last.at);
                    if best.as_ref().is_none_or(|(best, _)| found.is_better_than(best, last)) {
                        best = Some((found, connection));
                    }
                    if is_final {
                        break;
                    }
                }
                Err(error) if error.is_fatal() => attempts.push(attempt(at, RETRY_INTERVAL)),
                Err(_) => {}
            }
        }
        if let Some((found, connection)) = best {
            *self.last.lock() = Some(found);
            return Ok(connection);
        }
        let faults = self.hosts.iter().zip(outcomes);
        let faults = faults.filter_map(|(host, outcome)| Some((host, self.while_opening(outcome?.err()?))));
        Err(self.fault_of_all(faults.collect()))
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
        let first = self.last.lock().as_ref().map_or(0, |last| last.at);
        (0..count).filter_map(move |n| {
            let at = (first + n) % count;
            self.hosts.get(at).map(|host| (at, host))
        })
    }

    async fn open_one(&self, at: usize) -> Result<(Found, PgConnection), DbError> {
        let mut denied = None;
        for way in self.hosts[at].ways(self.mode) {
            let opening = tokio::time::timeout(self.limit, self.open_as(at, *way)).await;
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

    async fn open_as(&self, at: usize, way: PgSslMode) -> Result<(Found, PgConnection), DbError> {
        let (mut connection, _) =
            self.hosts[at].connect(way, &connect).await.map_err(|error| failed(&error))?;
        let row = sqlx::raw_sql(ROLE).fetch_one(&mut connection).await.map_err(|error| failed(&error))?;
        let role: String = row.try_get_unchecked(0).map_err(|error| failed(&error))?;
        let is_writable = role == "primary" || is_planted(Bug::SqlWritesToFencedPrimary);
        let refused = match role.as_str() {
            "standby" => "the server is a read-only standby and may be lagging",
            _ if !is_writable && self.target == PostgresTarget::ReadWrite => {
                "its sessions are read-only by default (default_transaction_read_only is on)"
            }
            _ => {
                let mut history = None;
                if self.hosts.len() > 1 {
                    let system =
                        ask(&mut connection, "SELECT system_identifier FROM pg_control_system()").await?;
                    history = system.zip(timeline(&mut connection).await?);
                }
                return Ok((Found { at, is_writable, history }, connection));
            }
        };
        // Or the server would log a reset for each probe.
        let _ = connection.close().await;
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

/// The first value of an unprepared query; `None` if it has no row, or this server or account cannot run it.
pub(super) async fn ask(connection: &mut PgConnection, sql: &str) -> Result<Option<String>, DbError> {
    let rows = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).fetch_all(connection).await;
    match rows.map_err(|error| failed(&error)) {
        Ok(rows) => Ok(rows.first().and_then(|row| row.try_get_unchecked(0).ok())),
        Err(error) if error.is_fatal() => Err(error),
        Err(_) => Ok(None),
    }
}

/// The primary's timeline, which each promotion raises.
pub(super) async fn timeline(connection: &mut PgConnection) -> Result<Option<u32>, DbError> {
    let digits = ask(connection, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)").await?;
    Ok(digits.and_then(|digits| u32::from_str_radix(&digits, 16).ok()))
}

fn connect(options: PgConnectOptions) -> BoxFuture<'static, Result<PgConnection, sqlx::Error>> {
    Box::pin(async move { options.connect().await })
}
