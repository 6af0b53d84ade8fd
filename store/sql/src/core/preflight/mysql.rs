//! The checks of MySQL and MariaDB.

use super::{Finding, Findings, not_durable, query, table_list};
use crate::db::{Database, DbError, DialectKind, Session};

/// How often a proxy is asked: it may send only some reads elsewhere.
const SAMPLES: usize = 4;
/// A semi-synchronous timeout of at least a day, in milliseconds, is meant as "never".
const NEVER: u64 = 86_400_000;

/// The isolation level, causal reads and the commit's user-level lock all belong to the session.
pub(super) async fn session_state(db: &dyn Database) -> Findings {
    let mut session = db.session().await?;
    let mark = rand::random::<u32>().to_string();
    session.execute(&format!("SET @skiff_preflight = '{mark}'"), &[]).await?;
    for _ in 0..SAMPLES {
        if text(session.as_mut(), "SELECT CAST(@skiff_preflight AS CHAR)").await? != mark {
            return Ok(vec![Finding::Refusal(
                "a proxy in front of the database does not keep session state: turn its multiplexing and read/write \
                 splitting off for this account, or connect to the primary directly"
                    .to_owned(),
            )]);
        }
    }
    Ok(Vec::new())
}

pub(super) async fn read_splitting(db: &dyn Database) -> Findings {
    const SERVER: &str = "SELECT CONCAT(@@hostname, ':', @@port, ' (server_id ', @@server_id, ')')";
    let mut session = db.session().await?;
    // Every node of a multi-primary cluster waits for the others' commits before it reads.
    if session.commit_needs_proof() {
        return Ok(Vec::new());
    }
    session.begin().await?;
    let writer = text(session.as_mut(), &format!("{SERVER} FOR UPDATE")).await?;
    session.rollback().await?;
    for _ in 0..SAMPLES {
        let reader = text(session.as_mut(), SERVER).await?;
        if reader != writer {
            return Ok(vec![Finding::Refusal(format!(
                "a proxy in front of the database sends writes to {writer} and reads to {reader}, which may lag: turn \
                 its read/write splitting off for this account, or connect to the primary directly"
            ))]);
        }
    }
    Ok(Vec::new())
}

/// The one cell of a result; empty for NULL.
async fn text(session: &mut dyn Session, sql: &str) -> Result<String, DbError> {
    let rows = session.query(sql, &[]).await?;
    Ok(rows.first().map_or(Ok(None), |row| row.opt_text(0))?.unwrap_or_default().to_owned())
}

pub(super) async fn engines(db: &dyn Database) -> Findings {
    let sql = format!(
        "SELECT CAST(table_name AS CHAR), CAST(engine AS CHAR) FROM information_schema.tables WHERE table_schema = \
         DATABASE() AND table_name IN ({}) AND engine IN (SELECT engine FROM information_schema.engines WHERE \
         transactions = 'NO') ORDER BY 1",
        table_list()
    );
    let (mut tables, mut statements) = (Vec::new(), Vec::new());
    for row in query(db, &sql).await? {
        let table = row.text(0)?;
        tables.push(format!("{table} is {}", row.text(1)?));
        statements.push(format!("ALTER TABLE {table} ENGINE=InnoDB"));
    }
    if tables.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::Refusal(format!(
        "the datastore has tables without transactions and row locks ({}), where writes would be lost; run: {}",
        tables.join(", "),
        statements.join("; ")
    ))])
}

/// Never a refusal: a running replica may be the active half of a pair, or replicate only other databases.
pub(super) async fn replication(db: &dyn Database) -> Findings {
    let sql = match db.dialect().kind() {
        DialectKind::Mariadb => {
            "SHOW GLOBAL STATUS WHERE Variable_name IN ('Slave_running', 'Slaves_running') AND Value NOT IN ('0', 'OFF')"
        }
        _ => {
            "SELECT 1 FROM performance_schema.replication_applier_status WHERE service_state = 'ON' AND \
             channel_name NOT LIKE 'group_replication%'"
        }
    };
    if query(db, sql).await?.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::Warning(
        "the database server is a running replica of another. Writes are lost unless all servers use the same \
         database server: if this is not the active primary, connect to that, and set read_only=ON here"
            .to_owned(),
    )])
}

pub(super) async fn durability(db: &dyn Database) -> Findings {
    const FALLBACK: &str = "semi-synchronous replication falls back to asynchronous, after which a failover";
    let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin', 'sync_binlog', \
               'innodb_flush_log_at_trx_commit') OR Variable_name LIKE 'rpl_semi_sync%'";
    let rows = query(db, sql).await?;
    let mut variables = Vec::new();
    for row in &rows {
        variables.push((row.text(0)?, row.opt_text(1)?.unwrap_or_default()));
    }
    let is_on = |name: &'static str| variables.contains(&(name, "ON"));
    let semi_sync = is_on("rpl_semi_sync_master_enabled") || is_on("rpl_semi_sync_source_enabled");
    let mut findings = Vec::new();
    for &(name, value) in &variables {
        findings.push(match name {
            "innodb_flush_log_at_trx_commit" if value == "0" => not_durable(name, value, "a crash", "1"),
            "innodb_flush_log_at_trx_commit" if value == "2" => not_durable(name, value, "a power cut", "1"),
            "sync_binlog" if value != "1" && is_on("log_bin") => not_durable(name, value, "a power cut", "1"),
            "rpl_semi_sync_master_timeout" | "rpl_semi_sync_source_timeout"
                if semi_sync && value.parse::<u64>().is_ok_and(|millis| millis < NEVER) =>
            {
                not_durable(name, value, FALLBACK, "4294967295")
            }
            "rpl_semi_sync_master_wait_no_slave" | "rpl_semi_sync_source_wait_no_replica"
                if semi_sync && value == "OFF" =>
            {
                not_durable(name, value, FALLBACK, "ON")
            }
            _ => continue,
        });
    }
    Ok(findings)
}
