//! Writable replicas. MySQL and MariaDB do not make a replica read-only, and writing to one splits the cluster.

use std::time::Duration;

use crate::core::head::{Head, read_primary};
use crate::db::{DbError, DbErrorKind, Dialect, DialectKind, Session};

/// For how long a server that may still be applying its relay log must not move.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

/// Counts of the channels that apply, of those that receive, and of the server's own replicas.
const MARIADB: &str = "SELECT SUM(variable_name = 'SLAVES_RUNNING' AND variable_value <> '0'), SUM(variable_name = \
     'SLAVE_RUNNING' AND variable_value = 'ON'), SUM(variable_name = 'SLAVES_CONNECTED' AND variable_value <> '0') FROM \
     information_schema.global_status";
const MYSQL: &str = "SELECT (SELECT COUNT(*) FROM performance_schema.replication_applier_status WHERE service_state = \
     'ON'), (SELECT COUNT(*) FROM performance_schema.replication_connection_status WHERE service_state = 'ON' AND \
     group_name = ''), (SELECT COUNT(*) FROM performance_schema.threads WHERE processlist_command LIKE 'Binlog Dump%')";

/// Checks that the server of `head` may become the primary, as far as the account may ask. The half of a pair that
/// replicates both ways may, once it has caught up. Not in a transaction.
pub(super) async fn check_promoted(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    head: &Head,
    lacks_commits: bool,
) -> Result<(), DbError> {
    let sql = match dialect.kind() {
        DialectKind::Mariadb => MARIADB,
        DialectKind::Mysql => MYSQL,
        DialectKind::Postgres | DialectKind::Sqlite => return Ok(()),
    };
    let rows = match session.query(sql, &[]).await {
        Err(error) if matches!(error.kind(), DbErrorKind::Denied | DbErrorKind::Missing) => return Ok(()),
        rows => rows?,
    };
    let Some(row) = rows.first() else { return Ok(()) };
    let [applies, receives, has_replicas] = [row.int(0)?, row.int(1)?, row.int(2)?].map(|count| count > 0);
    let mut is_replica = receives && (lacks_commits || !has_replicas);
    if applies && !is_replica {
        tokio::time::sleep(QUIET_PERIOD).await;
        is_replica = read_primary(session, dialect).await?.index != head.index;
    }
    if !is_replica {
        return Ok(());
    }
    session.discard();
    Err(DbError::new(
        DbErrorKind::ReadOnly,
        "the connected database server is a running replica: point the endpoint to the primary, or run STOP REPLICA \
         to promote it",
    ))
}
