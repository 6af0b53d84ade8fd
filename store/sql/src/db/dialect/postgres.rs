//! Postgres.

use skiff_store::failpoint::{Bug, is_planted};

use super::{Dialect, DialectKind, kine_indexes, utf8_name};

/// PostgreSQL's SQL.
#[derive(Default)]
pub(in crate::db) struct Postgres {
    /// Whether the account may ask for the timeline. Aurora has none.
    pub(in crate::db) has_timeline: bool,
}

impl Dialect for Postgres {
    fn kind(&self) -> DialectKind {
        DialectKind::Postgres
    }

    fn name(&self) -> &'static str {
        "postgres"
    }

    fn may_lag(&self) -> &'static str {
        if is_planted(Bug::SqlWritesToFencedPrimary) {
            return "CASE WHEN pg_is_in_recovery() THEN 2 ELSE 0 END";
        }
        "CASE WHEN pg_is_in_recovery() THEN 2 WHEN current_setting('default_transaction_read_only') = 'on' THEN 1 \
         ELSE 0 END"
    }

    /// A promotion begins a new timeline. A logical replica and a loaded dump have tables of their own.
    fn primary_id(&self) -> &'static str {
        if !self.has_timeline {
            // Any timeline that another account has recorded will do.
            return "COALESCE((SELECT value / 2 FROM skiff_progress WHERE name = 'primary' AND value >> 25 = \
                    skiff_head.tableoid::bigint), skiff_head.tableoid::bigint << 24)";
        }
        "CASE WHEN pg_is_in_recovery() THEN 0 ELSE (skiff_head.tableoid::bigint << 24) + ('x' || \
         left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint END"
    }

    fn is_synchronous(&self) -> &'static str {
        "(current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') NOT IN \
         ('off', 'local'))::int"
    }

    fn now_millis(&self) -> &'static str {
        "CAST(FLOOR(EXTRACT(EPOCH FROM clock_timestamp()) * 1000) AS BIGINT)"
    }

    fn blob_type(&self) -> &'static str {
        "BYTEA"
    }

    fn create_kine_table(&self) -> Vec<String> {
        let table = "CREATE TABLE IF NOT EXISTS kine (id BIGSERIAL PRIMARY KEY, name text COLLATE \"C\", \
                     created INTEGER, deleted INTEGER, create_revision BIGINT, prev_revision BIGINT, \
                     lease INTEGER, value bytea, old_value bytea)";
        let list = "CREATE INDEX IF NOT EXISTS kine_list_query_index ON kine (name, id DESC, deleted)";
        let mut statements = vec![table.to_owned()];
        statements.extend(kine_indexes());
        statements.push(list.to_owned());
        statements
    }

    /// An index entry must fit a third of a page; keys beyond are refused by
    /// the database at about 2,700 bytes.
    fn max_name_len(&self) -> usize {
        2_600
    }

    fn can_store_name<'a>(&self, name: &'a [u8]) -> Option<&'a str> {
        utf8_name(name).filter(|name| name.len() <= self.max_name_len())
    }

    fn notify_sql(&self) -> Option<&'static str> {
        Some("SELECT pg_notify(?, ?)")
    }

    fn size_sql(&self) -> &'static str {
        "SELECT pg_database_size(current_database())"
    }

    fn reclaim_sql(&self, tables: &[&str]) -> Vec<String> {
        tables.iter().map(|table| format!("VACUUM {table}")).collect()
    }

    fn defragment_sql(&self, tables: &[&str]) -> Vec<String> {
        tables.iter().map(|table| format!("VACUUM (FULL, ANALYZE) {table}")).collect()
    }
}
