//! MariaDB: MySQL's SQL, as far as we use it.

use super::{Dialect, DialectKind, Mysql};

/// MariaDB's SQL.
pub(in crate::db) struct Mariadb;

impl Dialect for Mariadb {
    fn kind(&self) -> DialectKind {
        DialectKind::Mariadb
    }

    fn name(&self) -> &'static str {
        "mariadb"
    }

    fn may_lag(&self) -> &'static str {
        Mysql.may_lag()
    }

    fn primary_id(&self) -> &'static str {
        Mysql.primary_id()
    }

    /// Built in since 10.3.3.
    fn is_synchronous(&self) -> &'static str {
        "CASE WHEN @skiff_galera IS NOT NULL THEN 0 /*M!100303 WHEN @@global.rpl_semi_sync_master_enabled THEN 1 */ \
         ELSE 0 END"
    }

    fn now_millis(&self) -> &'static str {
        Mysql.now_millis()
    }

    fn upsert(&self, table: &str, keys: &[&str], columns: &[&str]) -> String {
        Mysql.upsert(table, keys, columns)
    }

    fn blob_type(&self) -> &'static str {
        Mysql.blob_type()
    }

    fn create_kine_table(&self) -> Vec<String> {
        Mysql.create_kine_table()
    }

    fn max_name_len(&self) -> usize {
        Mysql.max_name_len()
    }

    fn can_store_name<'a>(&self, name: &'a [u8]) -> Option<&'a str> {
        Mysql.can_store_name(name)
    }

    fn size_sql(&self) -> &'static str {
        Mysql.size_sql()
    }

    fn defragment_sql(&self, tables: &[&str]) -> Vec<String> {
        Mysql.defragment_sql(tables)
    }
}
