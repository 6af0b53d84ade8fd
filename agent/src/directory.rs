//! Discovers the cluster's servers from a server.

use std::sync::Arc;
use std::time::Duration;

use skiff_token::wire;
use tokio::time::timeout;

use crate::address::ServerAddress;
use crate::backoff::Backoff;
use crate::balancer::{Balancer, BalancerHandle};
use crate::join::{Identity, JoinError};

/// The initial retry delay.
const RETRY_FIRST: Duration = Duration::from_secs(1);

/// Fetches the server list periodically and when a server announces a change, and updates the balancer, until dropped.
/// If no server responds, the balancer keeps its list.
pub async fn follow_servers(identity: Arc<Identity>, balancer: BalancerHandle, interval: Duration) {
    follow_servers_as(identity, balancer, interval, |server| server).await;
}

/// The same, with `route` mapping each listed server to its address from here.
pub async fn follow_servers_as(
    identity: Arc<Identity>,
    balancer: BalancerHandle,
    interval: Duration,
    route: impl Fn(ServerAddress) -> ServerAddress,
) {
    let mut backoff = Backoff::new(RETRY_FIRST.min(interval), interval);
    loop {
        let changed = balancer.servers_changed();
        let delay = match identity.servers().await {
            Ok(servers) => {
                balancer.set_servers(servers.into_iter().map(&route).collect());
                backoff.reset();
                // Jitter spreads out the agents.
                Backoff::new(interval, interval).pause()
            }
            // The request has the node's certificate, and no token.
            Err(JoinError::WrongToken) => {
                tracing::warn!("the server refuses this node's certificate, as after the node's deletion");
                backoff.pause()
            }
            Err(error) => {
                tracing::warn!(%error, "failed to get the server list; using the known servers");
                backoff.pause()
            }
        };
        let _ = timeout(delay, changed).await;
    }
}

/// Parses a list of `host:port`. One malformed entry fails it all: a partial list would close
/// connections to healthy servers.
pub(crate) fn read_list(json: &[u8]) -> Result<Vec<ServerAddress>, String> {
    let texts: Vec<String> =
        serde_json::from_slice(json).map_err(|error| format!("invalid address list: {error}"))?;
    if texts.len() > Balancer::MAX_SERVERS {
        return Err(format!("{} servers, more than {}", texts.len(), Balancer::MAX_SERVERS));
    }
    texts.iter().map(|text| text.parse().map_err(|error: crate::AddressError| error.to_string())).collect()
}

impl Identity {
    /// Fetches the server list from a server.
    ///
    /// # Errors
    /// No server responds with a valid list.
    pub async fn servers(&self) -> Result<Vec<ServerAddress>, JoinError> {
        let (path, body) = self.ask_supervisor(wire::API_SERVERS).await?;
        read_list(&body).map_err(|problem| JoinError::Answer { path, problem })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_in_whole_or_not_at_all() {
        let list = read_list(br#"["10.0.0.1:6443","[fd00::1]:6443"]"#).unwrap();
        assert_eq!(list.len(), 2);
        assert_eq!(read_list(b"[]").unwrap(), []);
        let many = serde_json::to_vec(&vec!["a:1"; Balancer::MAX_SERVERS + 1]).unwrap();
        for json in [&b""[..], b"{}", b"null", br#"["a:1","b"]"#, br#"[1]"#, &many] {
            assert!(read_list(json).is_err(), "{}", String::from_utf8_lossy(json));
        }
    }
}
