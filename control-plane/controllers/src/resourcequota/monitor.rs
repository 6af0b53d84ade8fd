//! Watches the resources that only some quota's `count/` names, custom resources above all, for deletions.
//!
//! Upstream: `QuotaMonitor` in `pkg/controller/resourcequota`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::Value;
use skiff_kube::{Error, Lister, Task};
use tokio::sync::Notify;

/// The delay before a failed watch is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The watches of counted resources, each started when a quota first counts it.
#[derive(Default)]
pub(super) struct Monitors {
    /// By qualified resource name.
    running: Mutex<HashMap<String, Task>>,
    signals: Arc<Signals>,
}

#[derive(Default)]
struct Signals {
    /// Where objects were deleted.
    namespaces: Mutex<HashSet<String>>,
    /// The resources whose watch has failed.
    failed: Mutex<HashSet<String>>,
    wake: Notify,
}

impl Monitors {
    /// Watches a resource from now on, unless it is watched already.
    pub(super) async fn ensure(&self, lister: &Lister<Value>) -> Result<(), Error> {
        let name = lister.resource().qualified_name();
        if self.running.lock().contains_key(&name) {
            return Ok(());
        }
        let (mut events, signals) = (lister.events_after(lister.snapshot().await?.1), self.signals.clone());
        self.running.lock().entry(name.clone()).or_insert_with(|| {
            Task::spawn(async move {
                while let Some(Ok(batch)) = events.next().await {
                    for deleted in
                        batch.into_iter().filter(|event| event.new.is_none()).filter_map(|event| event.old)
                    {
                        signals.namespaces.lock().insert(deleted.namespace().to_owned());
                        signals.wake.notify_one();
                    }
                }
                tokio::time::sleep(RESTART_DELAY).await;
                signals.failed.lock().insert(name);
                signals.wake.notify_one();
            })
        });
        Ok(())
    }

    /// Stops all watches, for when the served resources have changed.
    pub(super) fn clear(&self) {
        self.running.lock().clear();
    }

    /// Waits for the namespaces whose quotas must be recalculated, which also restarts failed watches. The
    /// empty name stands for all.
    pub(super) async fn next_namespaces(&self) -> HashSet<String> {
        self.signals.wake.notified().await;
        let mut namespaces = std::mem::take(&mut *self.signals.namespaces.lock());
        let failed = std::mem::take(&mut *self.signals.failed.lock());
        for name in failed {
            self.running.lock().remove(&name);
            namespaces.insert(String::new());
        }
        namespaces
    }
}
