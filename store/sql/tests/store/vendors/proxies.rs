//! MySQL proxies, imitated by what they do to a session.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use skiff_sql::SqlConfig;
use skiff_sql::db::{DbError, DbErrorKind, Session};

use super::assert_names;
use crate::base::Base;
use crate::mended::hooks::{self, Hook};

enum Proxy {
    Multiplexing,
    Splitting { in_transaction: AtomicBool },
    Denying,
}

#[async_trait]
impl Hook for Proxy {
    async fn before(&self, sql: &str, session: &mut dyn Session) -> Result<(), DbError> {
        match self {
            Proxy::Splitting { in_transaction } => {
                in_transaction.store(session.in_transaction(), Ordering::SeqCst)
            }
            Proxy::Denying if sql.starts_with("SHOW") || sql.contains("information_schema.engines") => {
                return Err(DbError::new(DbErrorKind::Denied, "not for customers"));
            }
            _ => {}
        }
        Ok(())
    }

    fn instead(&self, sql: &str) -> String {
        match self {
            Proxy::Multiplexing if sql.starts_with("SET @") => "DO 0".to_owned(),
            Proxy::Splitting { in_transaction } if !in_transaction.load(Ordering::SeqCst) => {
                sql.replace("@@hostname", "'replica'")
            }
            _ => sql.to_owned(),
        }
    }
}

async fn only_unsafe_proxies_are_refused(base: Base) {
    let splitting = Proxy::Splitting { in_transaction: AtomicBool::new(false) };
    for (proxy, reason) in [(Proxy::Multiplexing, "session state"), (splitting, "reads to replica")] {
        let error = hooks::open(&base, &Arc::new(proxy), SqlConfig::default()).await.err().expect(reason);
        assert_names(&error.to_string(), &[reason]);
    }
    hooks::open(&base, &Arc::new(Proxy::Denying), SqlConfig::default()).await.unwrap().stop().await;
}

crate::on_each! { @kind mariadb MariaDb only_unsafe_proxies_are_refused }
