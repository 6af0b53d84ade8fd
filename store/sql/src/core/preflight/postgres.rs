//! The checks of PostgreSQL.

use super::{Finding, Findings, not_durable, query, table_list};
use crate::db::Database;

/// A pooler in statement mode ends the connection at `BEGIN`, with an error that names the mode.
pub(super) async fn pooler(db: &dyn Database) -> Findings {
    let mut session = db.session().await?;
    session.begin_snapshot().await?;
    session.rollback().await?;
    Ok(Vec::new())
}

/// Selects the store's tables from `pg_class c`.
fn own_tables() -> String {
    format!(
        "c.relname IN ({}) AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema())",
        table_list()
    )
}

pub(super) async fn unlogged_tables(db: &dyn Database) -> Findings {
    let sql = format!(
        "SELECT c.relname FROM pg_class c WHERE c.relpersistence = 'u' AND {} ORDER BY 1",
        own_tables()
    );
    let mut statements = Vec::new();
    for row in query(db, &sql).await? {
        statements.push(format!("ALTER TABLE {} SET LOGGED", row.text(0)?));
    }
    if statements.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::Refusal(format!(
        "the datastore has UNLOGGED tables, which a crash empties and no standby receives; run: {}",
        statements.join("; ")
    ))])
}

/// A subscriber that publishes the same tables may be the active half of a pair, so it is not refused.
pub(super) async fn subscriptions(db: &dyn Database) -> Findings {
    let sql = format!(
        "SELECT quote_ident(s.subname), bool_and(c.relname IN (SELECT tablename FROM pg_publication_tables WHERE \
         schemaname = current_schema())) FROM pg_subscription s JOIN pg_subscription_rel r ON r.srsubid = s.oid \
         JOIN pg_class c ON c.oid = r.srrelid WHERE s.subenabled AND {} GROUP BY 1",
        own_tables()
    );
    let mut findings = Vec::new();
    for row in query(db, &sql).await? {
        let name = row.text(0)?;
        let problem = format!(
            "the database is a logical replica: subscription {name} writes to the datastore's tables"
        );
        findings.push(match row.int(1)? {
            0 => Finding::Refusal(format!(
                "{problem}. Connect to the publisher or, to promote this database, run: ALTER SUBSCRIPTION {name} \
                 DISABLE"
            )),
            _ => Finding::Warning(format!("{problem}. Writes are lost unless all servers use the same database server")),
        });
    }
    Ok(findings)
}

pub(super) async fn durability(db: &dyn Database) -> Findings {
    let sql = "SELECT current_setting('fsync'), current_setting('synchronous_commit'), \
               current_setting('synchronous_standby_names')";
    let mut findings = Vec::new();
    for row in query(db, sql).await? {
        if row.text(0)? == "off" {
            findings.push(not_durable("fsync", "off", "a power cut", "on"));
        }
        let value = row.text(1)?;
        let event = match value {
            "off" => "a crash",
            "local" if !row.text(2)?.is_empty() => "a failover to a synchronous standby",
            _ => continue,
        };
        findings.push(not_durable("synchronous_commit", value, event, "on"));
    }
    Ok(findings)
}
