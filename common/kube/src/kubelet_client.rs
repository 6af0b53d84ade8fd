//! How a server's own components reach the HTTPS API of a kubelet. Upstream: `pkg/kubelet/client`.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Error, Request};

/// The kubelets of a cluster, as its API server reaches them: with its client certificate, through the tunnels.
#[async_trait]
pub trait KubeletClient: Send + Sync {
    /// Sends a request to the kubelet of a Node and reads the whole answer, within a deadline and a size limit.
    /// An answer that is no success is an error with its status code and body.
    async fn send(&self, node: &str, request: Request) -> Result<Bytes, Error>;
}
