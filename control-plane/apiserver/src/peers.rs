//! What this server knows of the resources that the other servers serve; `http::peer_discovery` fills it.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::client_config::WebhookClientConfig;

/// A peer, by the apiVersion and name of a resource that it serves.
pub(crate) type Routes = HashMap<(String, String), WebhookClientConfig>;

pub(crate) struct Peers {
    pub(crate) ca_bundle: Arc<[u8]>,
    /// Locked during a fetch.
    pub(crate) routes: Mutex<Option<(Instant, Arc<Routes>)>>,
}

impl Peers {
    pub(crate) fn new(ca_bundle: Vec<u8>) -> Peers {
        Peers { ca_bundle: ca_bundle.into(), routes: Mutex::default() }
    }
}
