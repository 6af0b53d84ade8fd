//! A hook between a pod's sandbox and its first container, by which NetworkPolicies are in force before the
//! pod sends a packet. Upstream has no counterpart: there, policy follows the pod's status.

use std::error::Error;
use std::net::IpAddr;

use async_trait::async_trait;
use skiff_kube::core::Pod;

/// What starts in a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Its very first container.
    Pod,
    /// The first container of a sandbox that replaces another.
    Sandbox,
    /// A container in a sandbox where others have run, before the kubelet restarted.
    Container,
}

/// Learns the addresses of the node's pods, and may hold their containers back. Pods with `hostNetwork` are
/// left out. The synchronous methods must not block.
#[async_trait]
pub trait NetworkHook: Send + Sync {
    /// A pod's sandbox has these addresses. It is repeated at each sync of the pod.
    ///
    /// Before [`NetworkHook::restored`] the pod has only the name, UID and labels of its sandbox, and no
    /// addresses if the runtime cannot tell them.
    fn assigned(&self, pod: &Pod, addresses: &[IpAddr]);

    /// Every sandbox that was there when the kubelet started has been passed to [`NetworkHook::assigned`].
    fn restored(&self);

    /// The pod with this UID has no sandbox any more. Another pod may already have its addresses.
    fn released(&self, uid: &str);

    /// Ends when containers may start in the pod's sandbox. An error becomes an event on the pod, and the
    /// kubelet asks again. The future is dropped if the pod ends meanwhile.
    async fn admit(&self, pod: &Pod, start: Start) -> Result<(), Box<dyn Error + Send + Sync>>;
}
