//! Databases of several servers that each give ids of their own: in steps that
//! leave room for the others', or out of ranges.
//!
//! Where such servers copy to each other what they have committed, two of ours could
//! write the same entry on two of them, and one would be lost without an error. So
//! they are refused. Galera and MySQL's group replication count in steps as well,
//! but order what is written by certification.

use skiff_store::{Error, Result};

use super::store_error;
use crate::db::{Database, DbError, DbErrorKind, DialectKind, Session};

/// Refuses a database that several servers may write to without one order.
///
/// # Errors
/// It is one; it failed.
pub(crate) async fn refuse_interleaving(db: &dyn Database) -> Result<()> {
    let kind = db.dialect().kind();
    if kind == DialectKind::Sqlite {
        return Ok(());
    }
    let look = async {
        let mut session = db.session().await?;
        let version = session.query("SELECT version()", &[]).await?;
        let version = version.first().map_or(Ok(""), |row| row.text(0))?;
        match giver_of_ranges(version) {
            Some(name) => {
                Ok(Some(format!("{name} is not supported: its servers allocate ids from separate ranges")))
            }
            None if session.commit_needs_proof() => Ok(None),
            None => Ok(refusal(kind, step(session.as_mut(), kind).await?)),
        }
    };
    match look.await.map_err(|error: DbError| store_error(&error))? {
        Some(reason) => Err(Error::Storage(reason)),
        None => Ok(()),
    }
}

/// The product, where it is one that only speaks as Postgres or MySQL do.
fn giver_of_ranges(version: &str) -> Option<&'static str> {
    [("TiDB", "TiDB"), ("CockroachDB", "CockroachDB"), ("-YB-", "YugabyteDB")]
        .into_iter()
        .find_map(|(mark, name)| version.contains(mark).then_some(name))
}

/// By how much an id is above the one before.
async fn step(session: &mut dyn Session, kind: DialectKind) -> Result<i64, DbError> {
    let sql = match kind {
        DialectKind::Postgres => {
            "SELECT seqincrement FROM pg_sequence WHERE seqrelid = pg_get_serial_sequence('kine', 'id')::regclass"
        }
        _ => "SELECT CASE WHEN @skiff_group IS NULL THEN @@SESSION.auto_increment_increment ELSE 1 END",
    };
    match session.query(sql, &[]).await {
        Ok(rows) => rows.first().map_or(Ok(1), |row| row.int(0)),
        // The table is still to be made.
        Err(error) if error.kind() == DbErrorKind::Missing => Ok(1),
        Err(error) => Err(error),
    }
}

fn refusal(kind: DialectKind, step: i64) -> Option<String> {
    let (setting, remedy) = match kind {
        _ if step == 1 => return None,
        DialectKind::Postgres => {
            ("the sequence of kine.id", "run: ALTER SEQUENCE kine_id_seq INCREMENT BY 1")
        }
        _ => ("auto_increment_increment", "add auto_increment_increment=1 to the parameters of the endpoint"),
    };
    Some(format!(
        "the database allocates ids in steps of {step} ({setting}), as in multi-primary replication, where \
         writes to two database servers would be lost. If all servers use the same database server, \
         {remedy}"
    ))
}

#[cfg(test)]
mod tests {
    use super::giver_of_ranges;

    #[test]
    fn products_are_told_by_their_version() {
        assert_eq!(giver_of_ranges("8.0.11-TiDB-v8.5.1"), Some("TiDB"));
        assert_eq!(giver_of_ranges("PostgreSQL 11.2-YB-2.20.0.0-b0 on x86_64"), Some("YugabyteDB"));
        assert_eq!(giver_of_ranges("CockroachDB CCL v24.1.0 (x86_64-pc-linux-gnu)"), Some("CockroachDB"));
        for ours in ["PostgreSQL 15.8 (Debian 15.8-0+deb12u1)", "10.11.6-MariaDB-0+deb12u1", "9.7.4-2"] {
            assert_eq!(giver_of_ranges(ours), None);
        }
    }
}
