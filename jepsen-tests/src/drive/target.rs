//! What is attacked.

use std::fmt;
use std::str::FromStr;

/// What is attacked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// `skiff etcd`, a cluster of it.
    Skiff,
    /// A real etcd.
    Etcd,
    /// `skiff kine` servers on one database.
    Kine(Database),
    /// Whatever serves there; `host:port` each.
    Endpoints(Vec<String>),
}

/// A database for `skiff kine`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Database {
    Sqlite,
    Postgres,
    Mysql,
    Mariadb,
}

/// Their names, and what they are.
pub(crate) const NAMED: [(&str, Target, &str); 6] = [
    ("skiff", Target::Skiff, "members of skiff etcd"),
    ("etcd", Target::Etcd, "members of a real etcd, for comparison"),
    ("kine-sqlite", Target::Kine(Database::Sqlite), "skiff kine on a SQLite file"),
    ("kine-postgres", Target::Kine(Database::Postgres), "servers of skiff kine on PostgreSQL"),
    ("kine-mysql", Target::Kine(Database::Mysql), "servers of skiff kine on MySQL"),
    ("kine-mariadb", Target::Kine(Database::Mariadb), "servers of skiff kine on MariaDB"),
];

impl Target {
    /// How many servers there are unless the command line says so.
    pub(crate) fn usual_members(&self) -> u8 {
        match self {
            Target::Skiff | Target::Etcd => 3,
            Target::Kine(Database::Sqlite) => 1,
            Target::Kine(_) => 2,
            Target::Endpoints(endpoints) => u8::try_from(endpoints.len()).unwrap_or(u8::MAX),
        }
    }

    /// Whether its servers replicate among themselves.
    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self, Target::Skiff | Target::Etcd)
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((_, target, _)) = NAMED.iter().find(|(name, ..)| *name == text) {
            return Ok(target.clone());
        }
        let is_address = |part: &&str| {
            part.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        let endpoints: Vec<&str> = text.split(',').collect();
        if endpoints.iter().all(is_address) {
            return Ok(Target::Endpoints(endpoints.into_iter().map(str::to_owned).collect()));
        }
        let names: Vec<&str> = NAMED.iter().map(|(name, ..)| *name).collect();
        Err(format!("expected one of {}, or host:port,host:port,...", names.join(", ")))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Target::Endpoints(endpoints) = self {
            return f.write_str(&endpoints.join(","));
        }
        f.write_str(NAMED.iter().find(|(_, target, _)| target == self).map_or("", |(name, ..)| *name))
    }
}
