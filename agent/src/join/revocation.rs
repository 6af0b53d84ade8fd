//! Detects that the cluster has revoked the node's certificates, because the node was deleted. Its kubelet can then
//! no longer learn that its pods were deleted too. K3s has no counterpart.

use std::time::Duration;

use skiff_token::wire;
use tokio::time::sleep;

use super::{Identity, JoinError, Kind};

const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The refusals in a row that count as a revocation. They take about the 40 s after which the pods of a deleted Node
/// are deleted, so a node that is restarted right after its deletion keeps its pods.
const REFUSALS: u32 = 3;

impl Identity {
    /// Returns once the servers refuse the node's certificate for good. An unreachable server refuses nothing.
    pub async fn wait_until_revoked(&self) {
        let mut refusals = 0;
        while refusals < REFUSALS {
            sleep(POLL_INTERVAL).await;
            match self.is_accepted().await {
                Some(true) => refusals = 0,
                Some(false) => refusals += 1,
                None => {}
            }
        }
    }

    /// Returns once they accept it, as after the restore of a snapshot from before the deletion.
    pub async fn wait_until_accepted(&self) {
        while self.is_accepted().await != Some(true) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a server accepts the node's certificate; `None` if none responds. It never undoes a deletion.
    pub(super) async fn is_accepted(&self) -> Option<bool> {
        match self.ask_supervisor(wire::CLIENT_CA).await {
            Ok(_) => Some(true),
            // A restore may have brought back a deletion that the node has joined after.
            Err(JoinError::WrongToken) => Some(self.recover_name().await),
            Err(JoinError::NameTaken { .. }) => {
                Some(self.recover_name().await || self.replace_certificates().await)
            }
            Err(_) => None,
        }
    }

    /// For a node that holds its name with another password than it had when its certificates were issued.
    async fn replace_certificates(&self) -> bool {
        // The first fails unless the password is right. The last is the one that is polled with.
        for kind in [Kind::ServingKubelet, Kind::ClientKubeProxy, Kind::ClientController, Kind::ClientKubelet]
        {
            if let Err(error) = self.renew(kind).await {
                tracing::debug!(%error, "failed to replace the node's revoked certificates");
                return false;
            }
        }
        tracing::info!("replaced the node's revoked certificates");
        true
    }
}
