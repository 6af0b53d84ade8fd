//! `sqlite://path?parameters`, with the parameters of mattn/go-sqlite3, of SQLite's URIs and of kine.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::{EndpointError, query};

/// The file of an endpoint that names none.
const DEFAULT_PATH: &str = "./db/state.db";

/// How long a statement waits for another writer.
const DEFAULT_BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// What SQLite has on the disk before a commit is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Synchronous {
    /// Nothing: a power cut may damage the file.
    Off,
    /// A power cut may lose the last commits (kine's default).
    Normal,
    /// Every commit. The default here: etcd never loses what it acknowledged,
    /// so neither may this.
    Full,
    /// Every commit, and the directory's entries too.
    Extra,
}

/// A SQLite file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SqliteEndpoint {
    /// The database's file; its directory is created where it is missing.
    pub path: PathBuf,
    /// How long a statement waits for another process's transaction.
    pub busy_timeout: Duration,
    /// What is on the disk when a commit is acknowledged.
    pub synchronous: Synchronous,
}

impl fmt::Display for SqliteEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sqlite://{}", self.path.display())
    }
}

/// Parses what follows `sqlite://`.
pub(super) fn parse(rest: &str, warnings: &mut Vec<String>) -> Result<SqliteEndpoint, EndpointError> {
    let rest = rest.strip_prefix("file:").unwrap_or(rest);
    let (path, parameters) = rest.split_once('?').unwrap_or((rest, ""));
    if path == ":memory:" {
        return Err(EndpointError::new(
            "in-memory SQLite is not persistent and is not supported; specify a file",
        ));
    }
    if path.contains('\0') {
        return Err(EndpointError::new("the SQLite file path contains a NUL byte"));
    }
    let mut endpoint = SqliteEndpoint {
        path: PathBuf::from(if path.is_empty() { DEFAULT_PATH } else { path }),
        busy_timeout: DEFAULT_BUSY_TIMEOUT,
        synchronous: Synchronous::Full,
    };
    for (name, value) in query::pairs(parameters)? {
        endpoint.apply(&name, &value, warnings)?;
    }
    Ok(endpoint)
}

impl SqliteEndpoint {
    fn apply(&mut self, name: &str, value: &str, warnings: &mut Vec<String>) -> Result<(), EndpointError> {
        let refused = |problem: &str| Err(EndpointError::new(format!("SQLite's parameter {name} {problem}")));
        let lower = value.to_ascii_lowercase();
        match (name, lower.as_str()) {
            ("_busy_timeout" | "_timeout", _) => match value.parse::<u32>() {
                Ok(millis) => self.busy_timeout = Duration::from_millis(millis.into()),
                Err(_) => return refused("must be a number of milliseconds"),
            },
            ("_synchronous" | "_sync", _) => self.synchronous = synchronous(value)?,
            // What these ask for holds in any case.
            ("_journal" | "_journal_mode", "wal")
            | ("mode", "rwc" | "rw")
            | ("_txlock", "immediate")
            | ("cache", "private")
            | ("_locking_mode" | "_locking", "normal")
            | ("_auto_vacuum" | "_vacuum", "2" | "incremental")
            | ("vfs", "unix")
            | ("_kine_disable_startup_vacuum", _)
            | (
                "_query_only" | "immutable" | "nolock" | "_writable_schema" | "_secure_delete",
                "0" | "no" | "false" | "off",
            ) => {}
            ("_journal" | "_journal_mode", _) => {
                return refused("must be WAL, so that readers and the writer can run concurrently");
            }
            // These tune the driver, or concern SQL that the store does not use.
            (
                "_txlock"
                | "cache"
                | "_cache_size"
                | "_stmt_cache_size"
                | "_mutex"
                | "_loc"
                | "psow"
                | "_auto_vacuum"
                | "_vacuum"
                | "_foreign_keys"
                | "_fk"
                | "_defer_foreign_keys"
                | "_defer_fk"
                | "_recursive_triggers"
                | "_rt"
                | "_case_sensitive_like"
                | "_cslike"
                | "_ignore_check_constraints",
                _,
            ) => warnings.push(format!("SQLite's parameter {name} has no effect")),
            ("_kine_disable_compact_wal_checkpoint" | "_kine_disable_wal_autocheckpoint", _) => {
                return refused("is not supported: WAL checkpoints cannot be delegated to another program");
            }
            _ => return refused("is unknown or not supported"),
        }
        Ok(())
    }
}

fn synchronous(value: &str) -> Result<Synchronous, EndpointError> {
    match value.to_ascii_uppercase().as_str() {
        "0" | "OFF" => Ok(Synchronous::Off),
        "1" | "NORMAL" => Ok(Synchronous::Normal),
        "2" | "FULL" => Ok(Synchronous::Full),
        "3" | "EXTRA" => Ok(Synchronous::Extra),
        _ => Err(EndpointError::new("SQLite's parameter _synchronous must be OFF, NORMAL, FULL or EXTRA")),
    }
}
