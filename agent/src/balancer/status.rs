//! Load balancer status.

use std::sync::atomic::Ordering;

use super::Shared;
use super::servers::{Health, Server};
use crate::address::ServerAddress;

/// A load balancer's current status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BalancerStatus {
    /// The active server.
    pub active: Option<ServerAddress>,
    /// The servers, the seed first.
    pub servers: Vec<ServerStatus>,
    /// Total connections accepted.
    pub accepted: u64,
    /// Connections that timed out waiting for a server.
    pub given_up: u64,
}

/// One server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerStatus {
    /// Its address.
    pub address: ServerAddress,
    /// False for a seed that is not in the list.
    pub listed: bool,
    /// Its health.
    pub health: Health,
    /// Open and pending connections.
    pub connections: usize,
    /// Number of failures.
    pub failures: u64,
    /// The last error.
    pub last_error: Option<String>,
}

impl Shared {
    pub(super) fn status(&self) -> BalancerStatus {
        let servers = self.servers.lock();
        BalancerStatus {
            active: servers.active().map(|server| server.address.clone()),
            servers: servers.iter().map(of).collect(),
            accepted: self.accepted.load(Ordering::Relaxed),
            given_up: self.given_up.load(Ordering::Relaxed),
        }
    }
}

fn of(server: &Server) -> ServerStatus {
    ServerStatus {
        address: server.address.clone(),
        listed: server.listed,
        health: server.health,
        connections: server.connections(),
        failures: server.failures,
        last_error: server.last_error.clone(),
    }
}
