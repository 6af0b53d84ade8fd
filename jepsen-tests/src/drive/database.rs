//! The databases below `skiff kine`, as private servers that can be killed.

use std::path::Path;

use skiff_test_support::Fault;

use super::servers::{Disk, MariadbServer, MysqlServer, PostgresServer, Stop, give};
use super::target::Database;

/// What the tables are in.
const NAME: &str = "jepsen";

/// A running database.
pub(crate) enum Server {
    /// A part of the server's process; the file's address.
    Sqlite(String),
    Postgres(PostgresServer),
    Mysql(MysqlServer),
    Mariadb(MariadbServer),
}

impl Server {
    /// Starts one; files of SQLite go to `dir`.
    ///
    /// # Errors
    /// When there is none on this machine.
    pub(crate) fn start(database: Database, dir: &Path) -> Result<Server, Fault> {
        Server::start_with(database, dir, &[])
    }

    /// As [`Server::start`], on every address of the caller's network namespace. It takes over `dir`.
    pub(crate) fn start_for_hosts(database: Database, dir: &Path) -> Result<Server, Fault> {
        if database != Database::Postgres {
            return Server::start_with(database, dir, &["--bind-address=0.0.0.0", "--skip-name-resolve"]);
        }
        let rules = dir.join("pg_hba.conf");
        std::fs::write(&rules, "local all all scram-sha-256\nhost all all samenet scram-sha-256\n")?;
        give(dir, "postgres");
        Server::start_with(
            database,
            dir,
            &["listen_addresses=0.0.0.0", &format!("hba_file={}", rules.display())],
        )
    }

    fn start_with(database: Database, dir: &Path, settings: &[&str]) -> Result<Server, Fault> {
        Ok(match database {
            Database::Sqlite => Server::Sqlite(format!("sqlite://{}", dir.join("state.db").display())),
            Database::Postgres => Server::Postgres(PostgresServer::start_with(Disk::Durable, settings)),
            Database::Mariadb => Server::Mariadb(MariadbServer::start_with(Disk::Durable, settings)),
            Database::Mysql => {
                Server::Mysql(MysqlServer::start_with(Disk::Durable, settings).ok_or("MySQL not found")?)
            }
        })
    }

    /// Where it is, for servers that reach its port at their own loopback address.
    pub(crate) fn endpoint(&self) -> String {
        match self {
            Server::Sqlite(address) => address.clone(),
            Server::Postgres(server) => server.endpoint(NAME),
            Server::Mysql(server) => server.endpoint(NAME),
            Server::Mariadb(server) => server.endpoint(NAME),
        }
    }

    /// The port it listens on, if it is a process.
    pub(crate) fn port(&self) -> Option<u16> {
        match self {
            Server::Sqlite(_) => None,
            Server::Postgres(server) => Some(server.port),
            Server::Mysql(server) => Some(server.port),
            Server::Mariadb(server) => Some(server.port),
        }
    }

    /// Kills it, and leaves it down.
    pub(crate) fn kill(&mut self) {
        match self {
            Server::Sqlite(_) => {}
            Server::Postgres(server) => server.stop(Stop::Kill),
            Server::Mysql(server) => server.stop(Stop::Kill),
            Server::Mariadb(server) => server.stop(Stop::Kill),
        }
    }

    /// Starts it again after [`Server::kill`].
    pub(crate) fn resume(&mut self) {
        match self {
            Server::Sqlite(_) => {}
            Server::Postgres(server) => server.resume(),
            Server::Mysql(server) => server.restart(Stop::Kill),
            Server::Mariadb(server) => server.restart(Stop::Kill),
        }
    }
}
