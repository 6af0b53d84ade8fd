//! Sends the node's faults to a server that asks through the tunnel, for `skiff status`. This needs neither a Node
//! nor a running kubelet. K3s has no counterpart.

use std::io;

use async_trait::async_trait;
use skiff_health::{Area, TUNNEL_PROTOCOL};
use skiff_tunnel::{Acceptor, Incoming};
use tokio::io::AsyncWriteExt;

/// Serves the streams that ask for faults, and passes the others to an acceptor.
pub struct WithHealth<A>(pub A);

#[async_trait]
impl<A: Acceptor> Acceptor for WithHealth<A> {
    async fn accept(&self, incoming: Incoming) {
        if incoming.target().protocol() != TUNNEL_PROTOCOL {
            self.0.accept(incoming).await;
        } else if let Err(error) = report(incoming).await {
            tracing::debug!(%error, "failed to send the node's faults");
        }
    }
}

async fn report(incoming: Incoming) -> io::Result<()> {
    let mut faults = skiff_health::faults();
    // A server's own node shares its process.
    faults.retain(|fault| fault.area == Area::Node);
    let mut stream = incoming.accept()?;
    stream.write_all(&serde_json::to_vec(&faults)?).await?;
    stream.shutdown().await
}
