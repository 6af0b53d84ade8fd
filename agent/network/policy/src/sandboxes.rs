//! The sandboxes of this node, as the kubelet reports them.

use std::net::IpAddr;
use std::sync::Arc;

use skiff_kube::core::Pod;

use crate::pod::PodInfo;

#[derive(Default)]
pub(crate) struct Sandboxes {
    /// Their pods, in the order in which they got their addresses: one may be reused before its
    /// former pod is released.
    pub(crate) all: Vec<Arc<PodInfo>>,
    /// Whether those from before the kubelet's start are among them.
    pub(crate) restored: bool,
}

impl Sandboxes {
    /// Says whether that changes anything for policies.
    pub(crate) fn assign(&mut self, pod: &Pod, addresses: &[IpAddr]) -> bool {
        let pod = Arc::new(PodInfo { addresses: addresses.to_vec(), ..PodInfo::new(pod) });
        match self.all.iter_mut().find(|known| known.identity == pod.identity) {
            Some(known) if known.addresses == pod.addresses => !std::mem::replace(known, pod).is_like(known),
            _ => {
                self.release(&pod.identity);
                self.all.push(pod);
                true
            }
        }
    }

    /// Says whether it was there.
    pub(crate) fn release(&mut self, uid: &str) -> bool {
        let before = self.all.len();
        self.all.retain(|known| known.identity != uid);
        self.all.len() < before
    }

    pub(crate) fn get(&self, uid: &str) -> Option<Arc<PodInfo>> {
        self.all.iter().find(|known| known.identity == uid).cloned()
    }
}
