//! Wiring.

use std::convert::Infallible;
use std::sync::Arc;

use skiff_kubelet::Kubelet;

use super::Context;

pub(super) struct Policy;

impl Policy {
    pub(super) fn new(_context: &Context) -> Policy {
        Policy
    }

    pub(super) fn attach(&self, _kubelet: &Arc<Kubelet>) {}

    pub(super) async fn run(&self, _context: &Context) -> Infallible {
        std::future::pending().await
    }
}
