//! The servers' way to the primary.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use skiff_test_support::needs::Need;
use skiff_testbed::{eventually, expect_eq};

use super::options::{Kind, Route};
use crate::drive::machine::{Machine, as_user, quote};

/// The name that moves.
pub(super) const NAME: &str = "db";
const ADMIN_SOCKET: &str = "/run/haproxy.socket";
const PGBOUNCER: &str = "[databases]
* = host=127.0.0.1 port=5432 user=skiff
[pgbouncer]
listen_addr = 0.0.0.0
listen_port = 6432
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_login_retry = 1
";

pub(super) struct Router {
    kind: Kind,
    route: Route,
    /// The addresses of the database's nodes.
    nodes: Vec<String>,
    proxy: Option<Machine>,
}

impl Router {
    /// Starts the route's proxies, if it has any, on a host from `boot`.
    pub(super) fn start(
        kind: Kind,
        route: Route,
        nodes: &[Machine],
        boot: impl FnOnce() -> Machine,
    ) -> Router {
        let nodes: Vec<_> = nodes.iter().map(|node| node.address()).collect();
        let proxy = matches!(route, Route::Haproxy | Route::Pgbouncer).then(boot);
        if let Some(proxy) = &proxy {
            proxy.write("/run/haproxy.cfg", haproxy_config(kind, &nodes));
            proxy
                .spawn(&format!("exec {} -db -f /run/haproxy.cfg", quote(&Need::HaProxy.program("haproxy"))));
            if route == Route::Pgbouncer {
                proxy.write("/run/pgbouncer.ini", PGBOUNCER);
                let pgbouncer = as_user("postgres", &Need::PgBouncer.program("pgbouncer"));
                proxy.spawn(&format!(
                    "chown postgres /run/pgbouncer.ini; exec {pgbouncer} /run/pgbouncer.ini"
                ));
            }
        }
        Router { kind, route, nodes, proxy }
    }

    pub(super) fn endpoint(&self) -> String {
        let hosts = match (&self.proxy, self.route) {
            (Some(proxy), Route::Pgbouncer) => format!("{}:6432", proxy.address()),
            (Some(proxy), _) => proxy.address(),
            (None, Route::Name) => NAME.to_owned(),
            (None, _) => self.nodes.join(","),
        };
        match self.kind {
            Kind::Postgres => format!("postgres://skiff@{hosts}/skiff?sslmode=disable"),
            Kind::Mariadb | Kind::Galera => format!("mysql://skiff@tcp({hosts})/skiff"),
        }
    }

    /// The node for a server's new connections. On Galera, names lead to the primary and the node after it, and so
    /// never to the previous primary.
    pub(super) fn node_of(&self, server: usize, primary: usize) -> usize {
        match (self.kind, self.route) {
            (Kind::Galera, Route::Name) => (primary + server % 2) % self.nodes.len(),
            _ => primary,
        }
    }

    /// Tells HAProxy of MariaDB's primary; that of PostgreSQL it learns from Patroni.
    pub(super) fn steer(&self, primary: usize, end_sessions: bool) {
        let Some(proxy) = self.proxy.as_ref().filter(|_| self.kind != Kind::Postgres) else { return };
        let mut commands = String::new();
        for node in (0..self.nodes.len()).filter(|node| *node != primary) {
            commands += &format!("disable server primary/{node}; ");
            if end_sessions {
                commands += &format!("shutdown sessions server primary/{node}; ");
            }
        }
        commands += &format!("enable server primary/{primary}\n");
        let send = || -> std::io::Result<String> {
            let (mut socket, mut answer) = (UnixStream::connect(proxy.path(ADMIN_SOCKET))?, String::new());
            socket.write_all(commands.as_bytes())?;
            socket.read_to_string(&mut answer)?;
            Ok(answer)
        };
        eventually("HAProxy takes commands", || {
            expect_eq(send().map_err(|error| error.to_string())?.trim(), "")
        });
    }
}

fn haproxy_config(kind: Kind, nodes: &[String]) -> String {
    let (port, policy) = match kind {
        Kind::Postgres => (5432, "check port 8008 inter 1s fall 2 rise 1 on-marked-down shutdown-sessions"),
        Kind::Mariadb | Kind::Galera => (3306, "disabled"),
    };
    let mut config = format!(
        "global
            maxconn 500
            nbthread 1
            stats socket {ADMIN_SOCKET} level admin
        listen primary
            bind :{port}
            mode tcp
            timeout connect 2s
            timeout check 2s
            timeout client 30m
            timeout server 30m
            option redispatch 1
            option httpchk GET /primary\n"
    );
    for (node, address) in nodes.iter().enumerate() {
        config += &format!("server {node} {address}:{port} {policy}\n");
    }
    config
}
