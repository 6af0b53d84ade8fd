//! The usage of ResourceQuotas. Admission charges what is created or grows; here everything is counted again when an
//! object is deleted or its usage changes, and periodically.
//!
//! Upstream: `pkg/controller/resourcequota`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::quota::{self, Usage};
use skiff_apiserver::storage::Stored;
use skiff_apiserver::{Client, object};
use tokio::time::Instant;

use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::Work;

/// Pause before everything is counted anew by itself.
const PAUSE: Duration = Duration::from_secs(300);

/// Objects are made within so long after they were counted.
const REST: Duration = Duration::from_secs(1);

/// Resources whose ends are noticed at once: their groups and names.
const COUNTED: [(&str, &str); 13] = [
    ("", "pods"),
    ("", "services"),
    ("", "persistentvolumeclaims"),
    ("", "configmaps"),
    ("", "secrets"),
    ("", "replicationcontrollers"),
    ("apps", "deployments"),
    ("apps", "replicasets"),
    ("apps", "statefulsets"),
    ("apps", "daemonsets"),
    ("batch", "jobs"),
    ("batch", "cronjobs"),
    ("resource.k8s.io", "resourceclaims"),
];

/// Counts what is used.
pub(crate) struct Quotas {
    quotas: Lister,
    /// What most quotas are about, the pods first. The rest is counted now and then.
    counted: Vec<Lister>,
    /// What was used when it was seen last, and since when.
    seen: Mutex<HashMap<Key, (Value, Instant)>>,
}

impl Quotas {
    pub(crate) fn new(client: &Client) -> Result<Quotas> {
        let counted = COUNTED.iter().map(|(group, plural)| Lister::new(client, group, plural));
        Ok(Quotas {
            quotas: Lister::new(client, "", "resourcequotas")?,
            counted: counted.collect::<Result<_>>()?,
            seen: Mutex::default(),
        })
    }

    /// For how long a quota has said the same: what it counts may only just be made.
    fn rests(&self, key: &Key, quota: &Value) -> Duration {
        let used = quota["status"]["used"].clone();
        let mut seen = self.seen.lock();
        let known = seen.entry(key.clone()).or_insert_with(|| (used.clone(), Instant::now()));
        if known.0 != used {
            *known = (used, Instant::now());
        }
        known.1.elapsed()
    }

    /// Whether an update changes what an object uses, or which quotas count it.
    fn changes_usage(&self, kind: &str, before: &Stored, after: &Stored) -> bool {
        let lister = self.counted.iter().find(|lister| lister.kind() == kind);
        let ("Pod" | "Service" | "PersistentVolumeClaim", Some(lister)) = (kind, lister) else {
            return false;
        };
        let usage = |stored: &Stored| {
            let object = stored.value().ok()?;
            let is_terminating = object["spec"]["activeDeadlineSeconds"].is_number();
            let classes = quota::volume_attributes_classes(&object).join(",");
            Some((quota::of(&lister.resource, &object), quota::released_at(&object), is_terminating, classes))
        };
        usage(before) != usage(after)
    }

    /// The resources that a quota limits by their number.
    fn others(&self, client: &Client, hard: &Usage) -> Vec<Lister> {
        let names = hard.keys().filter_map(|name| name.strip_prefix("count/"));
        let names = names.map(|name| name.split_once('.').unwrap_or((name, "")));
        let known = |plural: &str, group: &str| {
            self.counted.iter().any(|of| of.resource.plural == plural && of.resource.group == group)
        };
        let others = names.filter(|(plural, group)| !known(plural, group));
        others.filter_map(|(plural, group)| Lister::new(client, group, plural).ok()).collect()
    }
}

#[async_trait]
impl Controller for Quotas {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        std::iter::once(&self.quotas).chain(&self.counted).collect()
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        let quotas = self.quotas.within(sides(change).next().map_or("", |object| object.namespace()));
        let all = || quotas.iter().map(|quota| Key::of(quota));
        let is_quota = kind == self.quotas.kind();
        let limits = |quota: &Arc<Stored>| quota.value().unwrap_or_default()["spec"].clone();
        match (&change.before, &change.after) {
            (_, None) if is_quota => all().chain(itself(change)).collect(),
            (Some(before), Some(after)) if is_quota && limits(before) == limits(after) => Vec::new(),
            _ if is_quota => itself(change),
            (_, None) => all().collect(),
            (Some(before), Some(after)) if !quotas.is_empty() && self.changes_usage(kind, before, after) => {
                all().collect()
            }
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.quotas.get(key) else {
            self.seen.lock().remove(key);
            return Ok(None);
        };
        let object = stored.value()?;
        let hard = quota::read(&object["spec"]["hard"]);
        let mut used: Usage = hard.keys().map(|name| (name.clone(), 0)).collect();
        let others = self.others(&work.client, &hard);
        let limited = |lister: &&Lister| {
            matches!(lister.resource.group.as_str(), "" | "resource.k8s.io")
                || hard.contains_key(&format!("count/{}", lister.resource.qualified()))
        };
        let mut pause = PAUSE;
        for lister in self.counted.iter().filter(limited).chain(&others) {
            lister.cache.objects("").await?;
            for stored in lister.within(&key.namespace) {
                let value = stored.value()?;
                if !quota::concerns(&object, &lister.resource, &value) {
                    continue;
                }
                // A pod that is stuck terminating stops counting without any change.
                let left = quota::released_at(&value)
                    .and_then(|time| u64::try_from(time.saturating_sub(object::now())).ok());
                pause = left.map_or(pause, |seconds| pause.min(Duration::from_secs(seconds + 1)));
                for (name, amount) in quota::of(&lister.resource, &value) {
                    if let Some(own) = used.get_mut(&name) {
                        *own = own.saturating_add(amount);
                    }
                }
            }
        }
        if let Some(own) = used.get_mut("resourcequotas") {
            *own = self.quotas.within(&key.namespace).len() as i128 * 1_000_000_000;
        }
        let before = quota::read(&object["status"]["used"]);
        let less = before.iter().any(|(name, amount)| used.get(name).is_some_and(|now| now < amount));
        let rests = self.rests(key, &object);
        if less && rests < REST {
            return Ok(Some(REST - rests));
        }
        let status: Value = json!({ "hard": object["spec"]["hard"], "used": quota::write(&used) });
        work.report(&self.quotas, key, &object, status).await?;
        Ok(Some(pause))
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Quotas::new(&context.legacy.client)?);
    Ok(())
}
