//! The databases below `skiff kine`, as private servers that can be killed.

use std::path::Path;

use skiff_test_support::Fault;

use super::servers::{Disk, MariadbServer, MysqlServer, PostgresServer, Stop};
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
        Ok(match database {
            Database::Sqlite => Server::Sqlite(format!("sqlite://{}", dir.join("state.db").display())),
            Database::Postgres => Server::Postgres(PostgresServer::start(Disk::Durable)),
            Database::Mariadb => Server::Mariadb(MariadbServer::start(Disk::Durable)),
            Database::Mysql => Server::Mysql(
                MysqlServer::start(Disk::Durable)
                    .ok_or("MySQL not found: run scripts/mysql.sh to install it")?,
            ),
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
