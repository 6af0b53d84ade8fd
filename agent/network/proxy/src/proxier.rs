//! Plans the Services that have changed, syncs both families, and collects what to warn of.
//!
//! Upstream: `nftables.Proxier` and `metaproxier`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_kube::core::ObjectReference;
use skiff_kube::recovery::{Panicked, recover_sync};
use skiff_kube::{Object, ObjectKey};
use skiff_nftables::{CommandError, sockets};
use tracing::{debug, warn};

use crate::cache::Cache;
use crate::config::Config;
use crate::dialect::Dialect;
use crate::health::{Health, HealthCheck};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::quota::{self, Quota};
use crate::route::{Frontend, Kind};
use crate::ruleset::Ruleset;
use crate::service::Plan;
use crate::table::Table;
use crate::{blocking, netlink};

/// Problems that are reported for one version of a Service.
const MAX_PROBLEMS: usize = 10;
/// When a Service that nft has refused is tried again, if it does not change.
const RETRY_REFUSED: Duration = Duration::from_secs(600);
/// How old the reading of the host's addresses and sockets may be at a sync.
const HOST_PERIOD: Duration = Duration::from_secs(3);
/// Entries that are planned before other tasks get a turn.
const PLAN_BATCH: usize = 512;

/// The state of the proxy.
pub(crate) struct Proxier {
    pub(crate) cache: Cache,
    pub(crate) health: Health,
    pub(crate) metrics: Arc<Metrics>,
    /// For the caller to record as events.
    pub(crate) warnings: Vec<(ObjectReference, Problem)>,
    /// The most entries of all Services.
    pub(crate) limit: fn() -> usize,
    quota: Quota,
    rulesets: Vec<Ruleset>,
    /// What each Service was warned of, and at which resourceVersion.
    reported: BTreeMap<ObjectKey, (Option<String>, BTreeSet<Problem>)>,
    refused: BTreeMap<ObjectKey, Instant>,
    /// Changes that are reported once their rules are in force.
    health_checks: BTreeMap<ObjectKey, Option<HealthCheck>>,
    /// When the host's addresses and sockets were read.
    pub(crate) host_read: Option<Instant>,
}

impl Proxier {
    pub(crate) async fn new(config: Arc<Config>, nft: &Path) -> Proxier {
        let dialect = Dialect::probe(nft).await;
        debug!(nft = %nft.display(), ?dialect, "probed nft");
        let metrics = Arc::new(Metrics::new());
        let ruleset = |family| Ruleset::new(family, config.clone(), metrics.clone(), nft.to_owned(), dialect);
        let mut rulesets: Vec<Ruleset> = config.families().into_iter().map(ruleset).collect();
        for ruleset in &mut rulesets {
            ruleset.restore().await;
        }
        Proxier {
            rulesets,
            // A rule takes nft twice the memory of a map's element.
            limit: if dialect == Dialect::Maps { quota::node_limit } else { || quota::node_limit() / 2 },
            quota: Quota::default(),
            cache: Cache::new(config.clone()),
            health: Health::new(config, metrics.clone()),
            metrics,
            warnings: Vec::new(),
            reported: BTreeMap::new(),
            refused: BTreeMap::new(),
            health_checks: BTreeMap::new(),
            host_read: None,
        }
    }

    /// Brings the kernel up to date with the cache. A family that fails does not hold up the other.
    pub(crate) async fn sync(&mut self) -> Result<(), CommandError> {
        self.read_host().await;
        self.health.set_node_eligible(self.cache.node_eligible);
        self.plan_dirty().await;
        for ruleset in &mut self.rulesets {
            self.cache.touch_external_ips(&std::mem::take(&mut ruleset.table.moved_ports));
        }
        self.plan_dirty().await;

        let mut rulesets = self.rulesets.iter_mut();
        let (first, second) = (sync(rulesets.next(), &self.health), sync(rulesets.next(), &self.health));
        let (first, second) = tokio::join!(first, second);

        for (key, check) in std::mem::take(&mut self.health_checks) {
            self.health.set_check(&key, check);
        }
        let owner =
            |frontend| self.rulesets.iter().find_map(|ruleset| ruleset.table.owner(frontend)).cloned();
        let mut problems = self.health.listen(owner);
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

    /// Why a family's rules cannot be applied.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.rulesets.iter().find_map(|ruleset| ruleset.failure.as_deref())
    }

    async fn plan_dirty(&mut self) {
        let mut dirty = std::mem::take(&mut self.cache.dirty);
        for key in &dirty {
            // Its plan then panics too, and is reported.
            let entries = recover_sync(|| Ok::<_, Panicked>(self.cache.demand(key))).unwrap_or(0);
            self.quota.set(key, entries, self.cache.created(key));
            tokio::task::coop::consume_budget().await;
        }
        dirty.extend(self.quota.balance((self.limit)()));
        let mut batch = 0;
        for key in dirty {
            batch += 1 + self.quota.entries(&key);
            self.plan(key);
            if batch >= PLAN_BATCH {
                batch = 0;
                tokio::task::yield_now().await;
            }
        }
    }

    fn plan(&mut self, key: ObjectKey) {
        self.refused.remove(&key);
        let service = self.cache.service(&key);
        if service.is_none() {
            self.reported.remove(&key);
        }
        let created = self.cache.created(&key);
        let unserved = |problem| Plan { problems: [problem].into(), ..Plan::default() };
        let mut check: Option<HealthCheck> = None;
        for ruleset in &mut self.rulesets {
            let family = ruleset.table.family;
            let mut plan = match (service, self.quota.excess(&key)) {
                (None, _) => Plan::default(),
                (_, Some(excess)) => unserved(Problem::Quota(excess)),
                (Some(service), None) => recover_sync(|| Ok(self.cache.plan(service, &key, family)))
                    .unwrap_or_else(|Panicked| unserved(Problem::Panicked)),
            };
            yield_node_ports(&mut plan, &key, &ruleset.table, &self.cache);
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

    async fn read_host(&mut self) {
        let is_due = self.host_read.is_none_or(|read| read.elapsed() >= HOST_PERIOD);
        if is_due {
            self.host_read = Some(Instant::now());
            match blocking(netlink::local_addresses).await {
                Ok(addresses) => self.cache.set_local_addresses(addresses),
                Err(error) => debug!(%error, "cannot read the host's addresses"),
            }
        }
        if (std::mem::take(&mut self.cache.needs_sockets) || is_due) && self.cache.has_exposed() {
            match blocking(sockets::listeners).await {
                Ok(scan) => self.cache.set_sockets(scan),
                Err(error) => debug!(%error, "cannot read the host's sockets"),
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

/// An external IP is looked up before the node's ports. So a new one at a node's address gives way to the node port
/// or load balancer of another namespace.
fn yield_node_ports(plan: &mut Plan, service: &ObjectKey, table: &Table, cache: &Cache) {
    plan.routes.retain(|&frontend, route| {
        if route.kind == Kind::ExternalIp
            && frontend.address.is_some_and(|address| cache.is_node_address(address))
            && !table.holds(service, frontend)
            && let Some(owner) = table.owner(Frontend { address: None, ..frontend })
            && owner.namespace != service.namespace
        {
            plan.problems.insert(Problem::Conflict { frontend, owner: owner.clone() });
            return false;
        }
        true
    });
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
