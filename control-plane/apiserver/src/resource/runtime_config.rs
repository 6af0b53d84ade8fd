//! `runtime-config`: the built-in APIs that clients do not get. Their stored objects stay, and stay in effect.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/resourceconfig`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Registry, Resource};

/// Whether an API is served, by `GROUP/VERSION` or `GROUP/VERSION/RESOURCE`. By default all are.
#[derive(Debug, Clone, Default)]
pub struct RuntimeConfig(BTreeMap<String, bool>);

/// The keys that name a resource, the more specific one first.
fn keys(resource: &Resource) -> [String; 2] {
    let version = resource.api_version();
    [format!("{version}/{}", resource.plural), version]
}

impl RuntimeConfig {
    /// Turns an API on or off. Returns false, and does nothing, unless it is a built-in one outside the core group.
    pub fn set(&mut self, key: &str, is_served: bool) -> bool {
        let is_named = |resource: &Arc<Resource>| {
            !resource.group.is_empty() && keys(resource).iter().any(|own| own == key)
        };
        let is_known = Registry::builtin().iter().any(is_named);
        if is_known {
            self.0.insert(key.to_owned(), is_served);
        }
        is_known
    }

    pub(crate) fn serves(&self, resource: &Resource) -> bool {
        self.0.is_empty() || keys(resource).iter().find_map(|key| self.0.get(key)) != Some(&false)
    }

    pub(crate) fn filter(&self, registry: Arc<Registry>) -> Arc<Registry> {
        if self.0.is_empty() {
            return registry;
        }
        Arc::new(Registry::new(registry.iter().filter(|resource| self.serves(resource)).cloned().collect()))
    }
}
