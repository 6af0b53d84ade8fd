//! Plans the Services that have changed, syncs both families, and collects what to warn of.
//!
//! Upstream: `nftables.Proxier` and `metaproxier`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_kube::core::ObjectReference;
use skiff_kube::{Object, ObjectKey};
use skiff_nftables::CommandError;
use tracing::{debug, warn};

use crate::cache::Cache;
use crate::config::Config;
use crate::health::{Health, HealthCheck};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::ruleset::Ruleset;
use crate::{blocking, netlink};

/// Problems that are reported for one version of a Service.
const MAX_PROBLEMS: usize = 10;
/// When a Service that nft has refused is tried again, if it does not change.
const RETRY_REFUSED: Duration = Duration::from_secs(600);
/// How often the host's addresses are read.
const ADDRESS_PERIOD: Duration = Duration::from_secs(30);
/// Services that are planned before other tasks get a turn.
const PLAN_BATCH: usize = 64;

/// The state of the proxy.
pub(crate) struct Proxier {
    pub(crate) cache: Cache,
    pub(crate) health: Health,
    pub(crate) metrics: Arc<Metrics>,
    /// For the caller to record as events.
    pub(crate) warnings: Vec<(ObjectReference, Problem)>,
    rulesets: Vec<Ruleset>,
    /// What each Service was warned of, and at which resourceVersion.
    reported: BTreeMap<ObjectKey, (Option<String>, BTreeSet<Problem>)>,
    refused: BTreeMap<ObjectKey, Instant>,
    /// Changes that are reported once their rules are in force.
    health_checks: BTreeMap<ObjectKey, Option<HealthCheck>>,
    addresses_read: Option<Instant>,
}

impl Proxier {
    pub(crate) fn new(config: Arc<Config>, nft: &Path) -> Proxier {
        let metrics = Arc::new(Metrics::new());
        let ruleset = |family| Ruleset::new(family, config.clone(), metrics.clone(), nft.to_owned());
        Proxier {
            rulesets: config.families().into_iter().map(ruleset).collect(),
            cache: Cache::new(config.clone()),
            health: Health::new(config, metrics.clone()),
            metrics,
            warnings: Vec::new(),
            reported: BTreeMap::new(),
            refused: BTreeMap::new(),
            health_checks: BTreeMap::new(),
            addresses_read: None,
        }
    }

    /// Brings the kernel up to date with the cache. A family that fails does not hold up the other.
    pub(crate) async fn sync(&mut self) -> Result<(), CommandError> {
        self.read_addresses().await;
        self.health.set_node_eligible(self.cache.node_eligible);
        for (index, key) in std::mem::take(&mut self.cache.dirty).into_iter().enumerate() {
            self.plan(key);
            if index % PLAN_BATCH == PLAN_BATCH - 1 {
                tokio::task::yield_now().await;
            }
        }

        let mut rulesets = self.rulesets.iter_mut();
        let (first, second) = (sync(rulesets.next(), &self.health), sync(rulesets.next(), &self.health));
        let (first, second) = tokio::join!(first, second);

        for (key, check) in std::mem::take(&mut self.health_checks) {
            self.health.set_check(&key, check);
        }
        let mut problems = self.health.listen();
        self.rulesets.iter_mut().for_each(|ruleset| problems.append(&mut ruleset.problems));
        for (key, problem) in problems {
            if matches!(problem, Problem::Refused(_)) {
                self.refused.insert(key.clone(), Instant::now());
                self.health.set_check(&key, None);
            }
            self.report(key, problem);
        }
        first.and(second)
    }

    fn plan(&mut self, key: ObjectKey) {
        self.refused.remove(&key);
        let service = self.cache.service(&key);
        if service.is_none() {
            self.reported.remove(&key);
        }
        let created = service.and_then(|service| service.metadata.creation_timestamp.as_ref());
        let created = created.map_or(0, |time| time.0.as_second());
        let mut check: Option<HealthCheck> = None;
        for ruleset in &mut self.rulesets {
            let family = ruleset.table.family;
            let plan = service.map(|service| self.cache.plan(service, &key, family)).unwrap_or_default();
            if let Some((port, count)) = plan.health_check {
                let check = check.get_or_insert(HealthCheck { port, endpoints: BTreeMap::new() });
                check.endpoints.insert(family, count);
            }
            let problems = plan.problems.into_iter().take(MAX_PROBLEMS);
            ruleset.problems.extend(problems.map(|problem| (key.clone(), problem)));
            let conflicts = ruleset.table.set(&key, created, plan.routes);
            ruleset.problems.extend(conflicts);
        }
        self.health_checks.insert(key, check);
    }

    /// Warns of a problem, once for each version of the Service.
    fn report(&mut self, key: ObjectKey, problem: Problem) {
        let Some(service) = self.cache.service(&key) else { return };
        let (version, reported) = self.reported.entry(key).or_default();
        if *version != service.metadata.resource_version {
            version.clone_from(&service.metadata.resource_version);
            reported.clear();
        }
        if reported.len() < MAX_PROBLEMS && reported.insert(problem.clone()) {
            self.warnings.push((service.reference(), problem));
        }
    }

    async fn read_addresses(&mut self) {
        if self.addresses_read.is_none_or(|read| read.elapsed() >= ADDRESS_PERIOD) {
            self.addresses_read = Some(Instant::now());
            match blocking(netlink::local_addresses).await {
                Ok(addresses) => self.cache.set_local_addresses(addresses),
                Err(error) => debug!(%error, "cannot read the host's addresses"),
            }
        }
    }

    /// Looks for what the next sync must repair or try again.
    pub(crate) async fn verify(&mut self) {
        for ruleset in &mut self.rulesets {
            ruleset.verify().await;
        }
        let due = self.refused.iter().filter(|(_, since)| since.elapsed() >= RETRY_REFUSED);
        self.cache.dirty.extend(due.map(|(key, _)| key.clone()));
    }

    /// The conntrack clean-up that is due. It reads the whole conntrack table, so no sync should wait for it.
    pub(crate) fn cleanup(&mut self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let cleanups: Vec<_> = self.rulesets.iter_mut().filter_map(Ruleset::take_cleanup).collect();
        let metrics = self.metrics.clone();
        (!cleanups.is_empty()).then(|| {
            blocking(move || {
                for cleanup in cleanups {
                    let started = Instant::now();
                    match cleanup.run() {
                        Ok(deleted) => metrics.cleaned(cleanup.family, deleted, started.elapsed()),
                        Err(error) => warn!(%error, "cannot delete stale conntrack entries"),
                    }
                }
            })
        })
    }
}

async fn sync(ruleset: Option<&mut Ruleset>, health: &Health) -> Result<(), CommandError> {
    let Some(ruleset) = ruleset else { return Ok(()) };
    if ruleset.table.is_pending() {
        health.queued(ruleset.table.family);
    }
    ruleset.sync().await?;
    if !ruleset.table.is_pending() {
        health.updated(ruleset.table.family);
    }
    Ok(())
}
