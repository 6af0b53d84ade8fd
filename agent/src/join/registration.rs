//! Detects that a restore has lost the node's Node, by the receipt that a server gave for its registration. A Node
//! that was deleted is not lost: as upstream, only a restart registers it again. K3s has no counterpart.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skiff_token::wire;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Identity, JoinError};
use crate::backoff::Backoff;
use crate::files::{self, Readers};

/// The file, under the join directory.
const FILE: &str = "registration.json";
const VERSION: u32 = 1;
const MAX_BYTES: u64 = 64 << 10;
/// The initial retry delay, and the least time between two checks.
const MIN_DELAY: Duration = Duration::from_secs(1);
/// The longest retry delay. Servers of earlier releases refuse the requests until they are upgraded.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The latest registration that a server has confirmed.
#[derive(Serialize, Deserialize)]
struct Registration {
    version: u32,
    uid: String,
    /// Only servers interpret it.
    receipt: serde_json::Value,
}

impl Identity {
    /// Keeps the registration of the Node in `nodes` recorded. Returns its last state once a restore has lost it;
    /// the caller then registers the node again.
    pub async fn wait_for_lost_node<N>(
        &self,
        mut nodes: watch::Receiver<Option<Arc<N>>>,
        uid: fn(&N) -> &str,
    ) -> Arc<N> {
        let (mut last, mut backoff) = (None::<Arc<N>>, Backoff::new(MIN_DELAY, MAX_DELAY));
        loop {
            let current = nodes.borrow_and_update().clone();
            let synced = match last.clone().filter(|last| current.as_deref().map(uid) != Some(uid(last))) {
                Some(gone) => match self.is_lost(uid(&gone)).await {
                    Ok(true) => return gone,
                    Err(error) if error.is_temporary() => Err(error),
                    checked => {
                        if let Err(error) = checked {
                            tracing::warn!(%error, "failed to check whether a restore has lost the Node");
                        }
                        if current.is_none() {
                            tracing::warn!("the Node was deleted; a restart registers it again");
                        }
                        last = None;
                        continue;
                    }
                },
                None => {
                    last = current;
                    match &last {
                        Some(node) => self.record_registration(uid(node)).await,
                        None => Ok(()),
                    }
                }
            };
            let delay = match synced {
                Ok(()) => {
                    backoff.reset();
                    Duration::MAX
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to sync the node's registration; retrying");
                    backoff.pause()
                }
            };
            if last.is_some() {
                sleep(MIN_DELAY).await;
            }
            tokio::select! {
                Ok(()) = nodes.changed() => {}
                () = sleep(delay) => {}
            }
        }
    }

    /// There is no receipt if the servers failed right after the registration.
    async fn is_lost(&self, uid: &str) -> Result<bool, JoinError> {
        let saved = self.saved_registration().filter(|saved| saved.uid == uid);
        self.recover(&saved.map_or(serde_json::Value::Null, |saved| saved.receipt)).await
    }

    /// A restore may lose the record and keep the Node, so a saved receipt is checked too.
    async fn record_registration(&self, uid: &str) -> Result<(), JoinError> {
        if let Some(saved) = self.saved_registration()
            && !self.recover(&saved.receipt).await?
            && saved.uid == uid
        {
            return Ok(());
        }
        let receipt = self.post_json(wire::NODE_REGISTRATION, &uid.into()).await?;
        let json = serde_json::to_vec(&Registration { version: VERSION, uid: uid.to_owned(), receipt });
        Ok(files::write(&self.dir().join(FILE), &json.map_err(std::io::Error::from)?, Readers::Owner)?)
    }

    /// Whether a restore has lost the registration. If so, the node has its name again.
    async fn recover(&self, receipt: &serde_json::Value) -> Result<bool, JoinError> {
        let is_lost = self.post_json(wire::NODE_RECOVERY, receipt).await?;
        if is_lost {
            self.claim_name().await?;
        }
        Ok(is_lost)
    }

    /// Reserves the name with the saved receipt, for a node that was down during a restore; true on success.
    pub(super) async fn recover_name(&self) -> bool {
        let Some(saved) = self.saved_registration() else { return false };
        matches!(self.recover(&saved.receipt).await, Ok(true))
    }

    /// `None` also if it is unreadable: a server gives a new receipt.
    fn saved_registration(&self) -> Option<Registration> {
        let json = files::read(&self.dir().join(FILE), MAX_BYTES).ok()??;
        serde_json::from_slice::<Registration>(&json).ok().filter(|saved| saved.version == VERSION)
    }

    async fn post_json<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &serde_json::Value,
    ) -> Result<T, JoinError> {
        let path = format!("{}{route}", wire::PREFIX);
        let response = self.post(&path, body.to_string().into_bytes()).await?;
        serde_json::from_slice(&response)
            .map_err(|error| JoinError::Answer { path, problem: error.to_string() })
    }
}
