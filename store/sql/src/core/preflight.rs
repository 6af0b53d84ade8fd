//! Checks of the database before a store opens.
//!
//! What would corrupt the store is refused. What only makes it less durable is the operator's choice, and gets a
//! warning. A check whose query the database denies or does not know is skipped.

mod mysql;
mod postgres;

use skiff_store::{Error, Result};

use super::schema::TABLES;
use super::store_error;
use crate::db::{Database, DbError, DbErrorKind, DialectKind, Row};

enum Finding {
    Refusal(String),
    Warning(String),
}

/// The outcome of one check.
type Findings = Result<Vec<Finding>, DbError>;

/// Refuses an unsafe database, and logs the settings with which it may lose commits.
///
/// # Errors
/// It is unsafe, or cannot be reached.
pub(crate) async fn check(db: &dyn Database) -> Result<()> {
    match db.dialect().kind() {
        DialectKind::Sqlite => report(sqlite_durability(db).await),
        DialectKind::Postgres => {
            report(postgres::pooler(db).await)?;
            report(postgres::unlogged_tables(db).await)?;
            report(postgres::subscriptions(db).await)?;
            report(postgres::durability(db).await)
        }
        DialectKind::Mysql | DialectKind::Mariadb => {
            report(mysql::session_state(db).await)?;
            report(mysql::read_splitting(db).await)?;
            report(mysql::engines(db).await)?;
            report(mysql::replication(db).await)?;
            report(mysql::durability(db).await)
        }
    }
}

fn report(findings: Findings) -> Result<()> {
    let findings = match findings {
        Ok(findings) => findings,
        Err(error) if matches!(error.kind(), DbErrorKind::Unreachable | DbErrorKind::ConnectionLost) => {
            return Err(store_error(&error));
        }
        Err(error) => {
            tracing::info!(%error, "skipped a check of the database's configuration");
            return Ok(());
        }
    };
    for finding in findings {
        match finding {
            Finding::Refusal(reason) => return Err(Error::Storage(reason)),
            Finding::Warning(text) => tracing::warn!("{text}"),
        }
    }
    Ok(())
}

async fn query(db: &dyn Database, sql: &str) -> Result<Vec<Row>, DbError> {
    db.session().await?.query(sql, &[]).await
}

/// The store's tables, for `IN (...)`.
fn table_list() -> String {
    TABLES.map(|table| format!("'{table}'")).join(", ")
}

/// The warning for a setting with which `event` loses commits.
fn not_durable(name: &str, value: &str, event: &str, remedy: &str) -> Finding {
    Finding::Warning(format!(
        "the database has {name}={value}: {event} can lose acknowledged writes. Set it to {remedy}"
    ))
}

async fn sqlite_durability(db: &dyn Database) -> Findings {
    let value = match query(db, "PRAGMA synchronous").await?.first().map(|row| row.int(0)).transpose()? {
        Some(0) => "OFF",
        Some(1) => "NORMAL",
        _ => return Ok(Vec::new()),
    };
    Ok(vec![not_durable("_synchronous", value, "a power cut", "FULL")])
}
