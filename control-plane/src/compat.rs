//! Former names of public methods.

use std::time::{Duration, SystemTime};

use crate::bootstrap::ca_rotation::NodeKind;
use crate::cluster_history::ClusterHistory;
use crate::pki::{CaRotation, ExpiryMonitor, Files, Pki};
use crate::supervisor::Supervisor;
use crate::token::Encryption;

impl Pki {
    #[doc(hidden)]
    pub fn has_authorities(&self) -> bool {
        self.has_cas()
    }

    #[doc(hidden)]
    pub fn ensure_authorities(&self) -> Result<(), String> {
        self.ensure_cas()
    }

    #[doc(hidden)]
    pub fn look_pause(&self) -> Duration {
        self.check_interval()
    }

    #[doc(hidden)]
    pub fn succession(&self, provided: &Files, force: bool, now: SystemTime) -> Result<CaRotation, String> {
        self.plan_rotation(provided, force, now)
    }
}

impl ExpiryMonitor {
    #[doc(hidden)]
    pub fn look(&mut self, pki: &Pki, now: SystemTime) -> Result<(), String> {
        self.check(pki, now)
    }
}

impl ClusterHistory {
    #[doc(hidden)]
    pub fn told(&self, pki: &Pki) -> Result<Vec<u8>, String> {
        self.sign(pki)
    }
}

impl Supervisor {
    #[doc(hidden)]
    pub async fn follow_authorities(&self) -> Result<bool, String> {
        self.sync_cas().await
    }

    #[doc(hidden)]
    pub async fn note_moved(&self, kind: NodeKind, name: &str) -> Result<(), String> {
        self.record_rotated(kind, name).await
    }

    #[doc(hidden)]
    pub async fn note_encryption(&self, name: &str, encryption: &Encryption) -> Result<(), String> {
        self.record_encryption(name, encryption).await
    }
}
