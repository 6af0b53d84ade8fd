//! The usage of ResourceQuotas. Admission charges what is created or grows; this controller recalculates a quota
//! when an object is deleted or its usage changes, and periodically.
//!
//! Upstream: `pkg/controller/resourcequota`.

mod devices;
mod monitor;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{ResourceQuota, ResourceQuotaSpec, ResourceQuotaStatus};
use skiff_kube::dynamic::ApiResource;
use skiff_kube::{Cached, Error, Lister, Loopback, ObjectKey, WatchEvent, now_seconds};
use skiff_kubeapis::quota::{self, Item, Scopes, Usage};
use tokio::time::Instant;

use self::devices::Lookups;
use self::monitor::Monitors;
use crate::manager::{ControllerContext, ControllerName};

/// How often a quota is recalculated without an event.
const RESYNC_PERIOD: Duration = Duration::from_secs(300);
/// The same while one of its resources cannot be listed.
const RECOUNT_DELAY: Duration = Duration::from_secs(30);
/// How long a charge is kept without its object: admission charges an object before it is stored.
const ADMISSION_GRACE: Duration = Duration::from_secs(1);

/// The resources that are always watched. Others are from when a quota counts them.
const MONITORED: [(&str, &str); 13] = [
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

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let monitored = MONITORED.iter().map(|(group, plural)| lister(&context.client, group, plural));
    let monitored = monitored.collect::<Result<_, _>>()?;
    let controller = ResourceQuotaController {
        quotas: context.lister()?,
        monitored,
        counted: Monitors::default(),
        crds: lister(&context.client, "apiextensions.k8s.io", "customresourcedefinitions")?,
        classes: lister(&context.client, "resource.k8s.io", "deviceclasses")?,
        pods: lister(&context.client, "", "pods")?,
        last_used: Mutex::default(),
    };
    context.spawn(ControllerName::ResourceQuota, controller);
    Ok(())
}

fn lister(client: &Arc<dyn Loopback>, group: &str, plural: &str) -> Result<Lister<Value>, Error> {
    let unserved = || Error::not_found(format!("resource {plural} of group {group:?} is not served"));
    Lister::dynamic(client, client.resource(group, plural).ok_or_else(unserved)?)
}

/// An object that cannot be decoded is still counted.
fn item<'a>(resource: &'a ApiResource, object: &Cached<Value>) -> Item<'a> {
    Item::from_json(&resource.group, &resource.plural, object.json()).unwrap_or_else(|error| {
        tracing::warn!(kind = resource.kind, object = %object.key(), %error, "failed to evaluate quota usage");
        Item::counted(&resource.group, &resource.plural)
    })
}

fn spec(quota: &Cached<ResourceQuota>) -> Option<ResourceQuotaSpec> {
    #[derive(Deserialize)]
    struct Partial {
        spec: Option<ResourceQuotaSpec>,
    }
    quota.project::<Partial>().ok()?.spec
}

struct ResourceQuotaController {
    quotas: Lister<ResourceQuota>,
    monitored: Vec<Lister<Value>>,
    counted: Monitors,
    crds: Lister<Value>,
    classes: Lister<Value>,
    pods: Lister<Value>,
    /// Each quota's `status.used` at an earlier reconcile, and the time of that.
    last_used: Mutex<HashMap<ObjectKey, (Usage, Instant)>>,
}

impl ResourceQuotaController {
    fn quotas_in(&self, namespace: &str) -> Vec<ObjectKey> {
        self.quotas.list(namespace).iter().map(Cached::key).collect()
    }

    fn keys_for_quota(&self, event: &WatchEvent<ResourceQuota>) -> Vec<ObjectKey> {
        match (&event.old, &event.new) {
            // The other quotas may count it.
            (Some(old), None) => [self.quotas_in(old.namespace()), event.keys()].concat(),
            (Some(old), Some(new)) if spec(old) == spec(new) => Vec::new(),
            _ => event.keys(),
        }
    }

    fn keys_for_object(&self, resource: &ApiResource, event: &WatchEvent<Value>) -> Vec<ObjectKey> {
        // Admission has charged a new object.
        let Some(old) = &event.old else { return Vec::new() };
        let mut quotas = self.quotas_in(old.namespace());
        if !quotas.is_empty()
            && let Some(new) = &event.new
            && !item(resource, old).is_changed_by(&item(resource, new), now_seconds())
        {
            quotas.clear();
        }
        quotas
    }

    /// Raises the counted usage by the charges whose objects may be yet to come; if there are any, returns when to count
    /// again.
    fn keep_recent_charges(&self, key: &ObjectKey, recorded: &Usage, used: &mut Usage) -> Option<Duration> {
        let mut last_used = self.last_used.lock();
        let (earlier, since) =
            last_used.entry(key.clone()).or_insert_with(|| (recorded.clone(), Instant::now()));
        let (left, mut has_kept) = (ADMISSION_GRACE.checked_sub(since.elapsed()), false);
        for (name, used) in used {
            let Some(&recorded) = recorded.get(name).filter(|recorded| **recorded > *used) else { continue };
            let settled = earlier.get(name).copied().filter(|earlier| left.is_none() && *earlier <= recorded);
            let recent = recorded.saturating_sub(settled.unwrap_or(0));
            *used = used.saturating_add(recent).min(recorded);
            has_kept |= recent > 0;
        }
        if earlier != recorded && left.is_none() {
            (*earlier, *since) = (recorded.clone(), Instant::now());
        }
        has_kept.then(|| left.unwrap_or(ADMISSION_GRACE))
    }

    /// The listers of the resources that these hard limits may apply to, and the limits whose resource cannot be listed.
    async fn listers(&self, client: &Arc<dyn Loopback>, hard: &Usage) -> (Vec<Lister<Value>>, Vec<String>) {
        let mut unknown = Vec::new();
        let is_limited = |resource: &ApiResource| {
            matches!(resource.group.as_str(), "" | "resource.k8s.io")
                || hard.contains_key(&format!("count/{}", resource.qualified_name()))
        };
        let mut listers: Vec<_> =
            self.monitored.iter().filter(|lister| is_limited(lister.resource())).cloned().collect();
        for limit in hard.keys() {
            let Some(name) = limit.strip_prefix("count/") else { continue };
            let (plural, group) = name.split_once('.').unwrap_or((name, ""));
            if !MONITORED.contains(&(group, plural))
                && let Ok(lister) = lister(client, group, plural)
            {
                match self.counted.ensure(&lister).await {
                    Ok(()) => listers.push(lister),
                    Err(error) => {
                        tracing::warn!(resource = name, %error, "failed to count objects for a quota");
                        unknown.push(limit.clone());
                    }
                }
            }
        }
        (listers, unknown)
    }

    /// What a namespace uses of each hard limit, and when to calculate that again. What cannot be counted stays as it
    /// is recorded.
    async fn calculate_usage(
        &self,
        client: &Arc<dyn Loopback>,
        namespace: &str,
        spec: &ResourceQuotaSpec,
        recorded: &Usage,
    ) -> Result<(Usage, Duration), Error> {
        let (hard, scopes) = (quota::parse(spec.hard.as_ref()), Scopes::of(spec));
        let mut used: Usage = hard.keys().map(|name| (name.clone(), 0)).collect();
        let mut resync = RESYNC_PERIOD;
        self.classes.wait_for_sync().await?;
        let (listers, unknown) = self.listers(client, &hard).await;
        for name in unknown {
            used.remove(&name);
            used.extend(recorded.get(&name).map(|amount| (name, *amount)));
            resync = RECOUNT_DELAY;
        }
        for lister in listers {
            lister.wait_for_sync().await?;
            let (objects, now) = (lister.list(namespace), now_seconds());
            let is_claims = lister.resource().qualified_name() == "resourceclaims.resource.k8s.io";
            let lookups = Lookups { namespace, classes: &self.classes, pods: &self.pods, claims: &lister };
            let items = objects.iter().map(|object| (object, item(lister.resource(), object)));
            for (object, item) in items.filter(|(_, item)| scopes.matches(item)) {
                // A pod that is stuck terminating stops counting without any event.
                let left = item.released_at().and_then(|time| u64::try_from(time.saturating_sub(now)).ok());
                resync = left.map_or(resync, |seconds| resync.min(Duration::from_secs(seconds + 1)));
                let mut usage = item.usage(now);
                if is_claims && let Ok(claim) = object.project::<Value>() {
                    quota::count_extended_resources(&claim, &mut usage, &lookups, now);
                }
                for (name, amount) in usage {
                    if let Some(sum) = used.get_mut(&name) {
                        *sum = sum.saturating_add(amount);
                    }
                }
            }
        }
        if let Some(count) = used.get_mut("resourcequotas") {
            *count = self.quotas.list(namespace).len() as i128 * quota::ONE;
        }
        Ok((used, resync))
    }
}

#[async_trait]
impl Controller for ResourceQuotaController {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        let mut watches = vec![self.quotas.watch(|event| self.keys_for_quota(event))];
        for lister in &self.monitored {
            watches.push(lister.watch(|event| self.keys_for_object(lister.resource(), event)));
        }
        watches.push(self.classes.watch(|_| self.quotas_in("")));
        watches.push(self.crds.watch(|_| {
            self.counted.clear();
            self.quotas_in("")
        }));
        watches
    }

    fn other_keys(&self) -> BoxStream<'_, Vec<ObjectKey>> {
        let keys =
            |namespaces: HashSet<String>| namespaces.iter().flat_map(|name| self.quotas_in(name)).collect();
        stream::repeat(()).then(|()| self.counted.next_namespaces()).map(keys).boxed()
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(known) = self.quotas.get_decoded(key)? else {
            self.last_used.lock().remove(key);
            return Ok(None);
        };
        let (spec, status) =
            (known.spec.clone().unwrap_or_default(), known.status.clone().unwrap_or_default());
        let recorded = quota::parse(status.used.as_ref());
        let (mut used, resync) =
            self.calculate_usage(context.client(), &key.namespace, &spec, &recorded).await?;
        let recount = self.keep_recent_charges(key, &recorded, &mut used);
        // Amounts are compared, not their spellings.
        if used != recorded || quota::parse(spec.hard.as_ref()) != quota::parse(status.hard.as_ref()) {
            let status = ResourceQuotaStatus {
                hard: spec.hard,
                used: (!used.is_empty()).then(|| quota::format(&used)),
            };
            context.update_status(&self.quotas, &known, status).await?;
            // Or a charge that restores the former usage would get no grace.
            self.last_used.lock().insert(key.clone(), (used, Instant::now()));
        } else if recount.is_none() && context.get_live(&self.quotas, key).await?.status != known.status {
            // The cache of quotas lags behind that of the deleted object. A write would have met a conflict; here
            // nothing else brings the quota back, since a charge is no event for this controller.
            return Ok(Some(ADMISSION_GRACE));
        }
        Ok(Some(recount.unwrap_or(resync)))
    }
}
