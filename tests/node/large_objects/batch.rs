//! Scenes that stay on the server together, each in its own namespace, and share one restart and its checks.

use serde_json::Value;
use skiff_apimachinery::limits::{BYTES, Meter, VALUES};

use super::server::{Server, Tenant};

/// The scenes of a batch. The runtime's processes for their pods count towards the 512 MiB.
pub(super) const SCENES: usize = 12;
/// A batch is also full at this size: far from the limits that namespaces share, where one scene would hide another.
const FULL_BYTES: usize = 4 * BYTES;
const FULL_VALUES: usize = VALUES / 4;

#[derive(Default)]
pub(super) struct Batch {
    tenants: Vec<Tenant>,
    /// The cases that are here at their largest size.
    cases: Vec<String>,
    bytes: usize,
    values: usize,
}

impl Batch {
    /// The position of the next scene.
    pub(super) fn slot(&self) -> usize {
        self.tenants.len()
    }

    pub(super) fn add(&mut self, tenant: Tenant, scene: &Value, case: Option<&str>) {
        let meter = Meter::envelope();
        meter.value(scene, 0).expect("a few objects");
        self.bytes += meter.bytes();
        self.values += meter.values();
        self.tenants.push(tenant);
        self.cases.extend(case.map(String::from));
    }

    pub(super) fn is_full(&self) -> bool {
        self.tenants.len() >= SCENES || self.bytes >= FULL_BYTES || self.values >= FULL_VALUES
    }

    /// Checks the neighbour and the restart, and empties the server.
    pub(super) fn finish(&mut self, server: &Server) {
        let Batch { tenants, cases, .. } = std::mem::take(self);
        if tenants.is_empty() {
            return;
        }
        tenants.iter().for_each(|tenant| server.wait_for_pod(tenant));
        server.assert_serves_a_neighbour();
        if !cases.is_empty() {
            eprintln!("restarting with SKIFF_LARGE_ONLY='{}'", cases.join(" "));
            server.assert_survives_a_restart();
        }
        tenants.iter().for_each(|tenant| server.remove(tenant));
        server.assert_is_empty();
        eprintln!("a batch of {} has passed", tenants.len());
    }
}
