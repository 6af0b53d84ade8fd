//! The table `skiff_progress`: numbers by name.

use crate::db::{DbError, DbErrorKind, Dialect, Session, Value};

/// Adds a row with 0, unless it is there. Not in a transaction.
pub(super) async fn ensure(session: &mut dyn Session, name: &Value) -> Result<(), DbError> {
    let name = std::slice::from_ref(name);
    if !session.query("SELECT value FROM skiff_progress WHERE name = ?", name).await?.is_empty() {
        return Ok(());
    }
    match session.execute("INSERT INTO skiff_progress (name, value) VALUES (?, 0)", name).await {
        // Another server was faster, and its value stays.
        Err(error) if error.kind() == DbErrorKind::UniqueViolation => Ok(()),
        inserted => inserted.map(drop),
    }
}

pub(super) async fn set(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    name: &str,
    value: i64,
) -> Result<(), DbError> {
    let sql = dialect.upsert("skiff_progress", &["name"], &["value"]);
    session.execute(&sql, &[Value::Text(name.to_owned()), Value::Int(value)]).await.map(drop)
}

pub(super) async fn remove(session: &mut dyn Session, name: &str) -> Result<(), DbError> {
    session
        .execute("DELETE FROM skiff_progress WHERE name = ?", &[Value::Text(name.to_owned())])
        .await
        .map(drop)
}

/// The rows whose names begin with `prefix`, by value.
pub(super) async fn list(
    session: &mut dyn Session,
    prefix: &'static str,
) -> Result<Vec<(String, i64)>, DbError> {
    let sql =
        format!("SELECT name, value FROM skiff_progress WHERE name LIKE '{prefix}%' ORDER BY value, name");
    session.query(&sql, &[]).await?.iter().map(|row| Ok((row.text(0)?.to_owned(), row.int(1)?))).collect()
}
