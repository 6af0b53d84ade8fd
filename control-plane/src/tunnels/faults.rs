//! Asks a node for its faults, through its tunnel.

use std::io;

use skiff_health::{Fault, MAX_REPORT_BYTES, TUNNEL_PROTOCOL};
use skiff_tunnel::{OpenError, RefusalCode, Target};
use tokio::io::AsyncReadExt;

use super::NodeTunnels;

impl NodeTunnels {
    /// A node's current faults; none from an earlier release, which refuses the stream. The caller sets the timeout.
    pub(crate) async fn faults(&self, node: &str) -> io::Result<Vec<Fault>> {
        let tunnel = self.registry.lock().tunnel(node).ok_or(io::ErrorKind::NotConnected)?;
        let target = Target::new(TUNNEL_PROTOCOL, node).map_err(io::Error::other)?;
        let stream = match tunnel.open(target).await {
            Err(OpenError::Refused(refusal)) if refusal.code() != RefusalCode::Busy => return Ok(Vec::new()),
            opened => opened?,
        };
        let mut report = Vec::new();
        stream.take(MAX_REPORT_BYTES).read_to_end(&mut report).await?;
        Ok(serde_json::from_slice(&report)?)
    }
}
