//! Keeps the kernel's rules current, and answers the pods that wait for them.
//!
//! Nothing is written until the informers have synced and the kubelet has listed its sandboxes, so the rules of
//! the last run stay in force until whole ones replace them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::Object;
use skiff_nftables::CommandError;
use tokio::time::{Instant, sleep, sleep_until};

use crate::checkpoint::Checkpoint;
use crate::controller::{Controller, Request, Start};
use crate::events::Events;
use crate::plan::{Part, Plan};
use crate::pod::PodInfo;
use crate::table::Table;
use crate::topology::Topology;
use crate::{Error, blocking, conntrack};

/// Changes coalesce for this long, or for as long as the last reconciliation took.
const PAUSE: Duration = Duration::from_millis(20);
/// How often the table is checked, and a failure retried. A slow check is repeated less often.
const CHECK: Duration = Duration::from_secs(1);
const MAX_CHECK: Duration = Duration::from_secs(30);
/// A policy that nft has refused is tried again after this long, or when it changes.
const QUARANTINE: Duration = Duration::from_secs(60);

pub(crate) struct Reconciler<'a> {
    controller: &'a Controller,
    table: Table,
    checkpoint: Option<Checkpoint>,
    events: Events<'a>,
    /// The last that could be made.
    plan: Option<Plan>,
    /// Why there is no newer one.
    outdated: Option<Arc<Error>>,
    /// The pod of each address in that plan.
    owners: HashMap<IpAddr, Arc<PodInfo>>,
    /// Addresses that have lost their pod, and may still have its conntrack entries.
    vacated: BTreeSet<IpAddr>,
    /// Why and when nft refused a policy, by its UID and resourceVersion.
    refused: BTreeMap<String, (String, Instant)>,
}

fn revision(part: &Part) -> String {
    format!("{}/{}", part.object.uid(), part.object.metadata.resource_version.as_deref().unwrap_or_default())
}

impl<'a> Reconciler<'a> {
    pub(crate) async fn new(controller: &'a Controller) -> Reconciler<'a> {
        let path = controller.config.checkpoint.clone();
        let checkpoint = blocking(move || Checkpoint::read(&path)).await;
        Reconciler {
            controller,
            table: Table::new(checkpoint.as_ref().is_some_and(|known| known.programmed)),
            checkpoint,
            events: Events::new(&controller.recorder, &controller.config.node),
            plan: None,
            outdated: None,
            owners: HashMap::new(),
            vacated: BTreeSet::new(),
            refused: BTreeMap::new(),
        }
    }

    pub(crate) async fn run(mut self) -> Infallible {
        let controller = self.controller;
        let (mut changed, mut next_check) = (controller.caches.changed.subscribe(), Instant::now());
        changed.mark_changed();
        loop {
            let (requests, began) = (std::mem::take(&mut *controller.requests.lock()), Instant::now());
            // An informer marks its change a moment after a waiting pod can have seen it, and a failed list never.
            if changed.borrow_and_update().has_changed() || !requests.is_empty() || self.outdated.is_some() {
                self.outdated = self.replan().await.err().map(Arc::new);
            }
            let check = next_check <= began || !requests.is_empty();
            let result = self.apply(check, &requests).await.map_err(Arc::new);
            self.events.node_failure(result.as_ref().err().map(|error| &**error));
            self.save_checkpoint().await;
            let failure = self.outdated.clone().or(result.clone().err());
            self.events.not_current(failure.as_deref());
            for request in requests {
                let answer = match &failure {
                    Some(error) if !self.may_start_anyway(&request, error).await => Err(error.clone()),
                    _ => Ok(()),
                };
                let _ = request.answer.send(answer);
            }
            let took = began.elapsed();
            if check {
                next_check = Instant::now() + (took * 10).clamp(CHECK, MAX_CHECK);
            }
            // A node without rules has nothing to check.
            let needs_check = failure.is_some() || self.table.programmed;
            let due = async {
                sleep(took.clamp(if result.is_err() { CHECK } else { PAUSE }, CHECK)).await;
                tokio::select! {
                    _ = changed.changed() => changed.mark_changed(),
                    () = sleep_until(next_check), if needs_check => {}
                }
            };
            tokio::select! {
                () = due => {}
                () = controller.requested.notified() => {}
            }
        }
    }

    async fn replan(&mut self) -> Result<(), Error> {
        let Controller { caches, config, sandboxes, .. } = self.controller;
        caches.policies.wait_for_sync(Duration::ZERO).await?;
        let policies = caches.policies.list();
        if policies.is_empty() {
            caches.stop_peers();
            (self.plan, self.owners) = (Some(Plan::default()), HashMap::new());
            return Ok(());
        }
        let peers = caches.peers();
        peers.wait_for_sync(Duration::ZERO).await?;
        let sandboxes = Some(sandboxes.lock()).filter(|known| known.restored).map(|known| known.all.clone());
        let (sandboxes, config) = (sandboxes.ok_or(Error::NotRestored)?, config.clone());
        let (plan, owners) = blocking(move || {
            let (node, namespaces) = (config.node.name.unwrap_or_default(), peers.namespaces.list());
            let topology =
                Topology::new(&node, &config.local_dns, &sandboxes, &peers.pods.list(), namespaces);
            let owners: HashMap<_, _> = topology.all().map(|own| (own.address, own.pod.clone())).collect();
            (Plan::new(&policies, &topology, config.bridge), owners)
        })
        .await;
        for (address, former) in std::mem::replace(&mut self.owners, owners) {
            if self.owners.get(&address).is_none_or(|owner| owner.identity != former.identity) {
                self.vacated.insert(address);
            }
        }
        self.plan = Some(plan);
        Ok(())
    }

    async fn apply(&mut self, check: bool, requests: &[Request]) -> Result<(), Error> {
        let Some(plan) = &self.plan else { return Ok(()) };
        self.refused.retain(|_, (_, since)| since.elapsed() < QUARANTINE);
        let accepted = |refused: &BTreeMap<_, _>| plan.ruleset(|part| !refused.contains_key(&revision(part)));
        if let Err(error) = self.table.sync(&accepted(&self.refused), check).await {
            if !matches!(error, Error::Nft(CommandError::Failed { .. }))
                || self.table.trial(&Default::default()).await.is_err()
            {
                return Err(error);
            }
            for part in &plan.parts {
                if let Err(error @ Error::Nft(CommandError::Failed { .. })) =
                    self.table.trial(&part.ruleset).await
                {
                    let problem = format!("The policy isolates its pods and allows nothing: {error}");
                    self.refused.insert(revision(part), (problem, Instant::now()));
                }
            }
            self.table.sync(&accepted(&self.refused), true).await?;
        }
        self.events.policy_problems(plan.parts.iter().filter_map(|part| {
            let refusal = self.refused.get(&revision(part)).map(|(problem, _)| problem);
            Some((&*part.object, refusal.or(part.problem.as_ref())?))
        }));
        if plan.base.is_empty() {
            self.vacated.clear();
            self.events.no_rules();
        } else if check {
            self.events.check_bridge_netfilter(self.owners.keys().copied()).await;
            // Established flows pass before any rule, so a new pod must not find those of a former one.
            let fresh = requests.iter().filter(|request| request.start != Start::Container);
            let mut stale = self.vacated.clone();
            stale.extend(fresh.flat_map(|request| &request.pod.addresses));
            if !stale.is_empty() {
                blocking(move || conntrack::delete(&stale)).await.map_err(Error::Conntrack)?;
                self.vacated.clear();
            }
        }
        Ok(())
    }

    async fn has_policies_synced(&self) -> bool {
        self.controller.caches.policies.wait_for_sync(Duration::ZERO).await.is_ok()
    }

    async fn save_checkpoint(&mut self) {
        if !self.has_policies_synced().await {
            return;
        }
        let policies = self.controller.caches.policies.list();
        let namespaces = policies.iter().map(|policy| policy.namespace().to_owned()).collect();
        let current = Checkpoint::new(namespaces, self.table.programmed);
        if self.checkpoint.as_ref() != Some(&current) {
            let path = self.controller.config.checkpoint.clone();
            self.checkpoint = Some(current.clone());
            blocking(move || current.write(&path)).await;
        }
    }

    /// Whether a pod may start although the rules are not current.
    async fn may_start_anyway(&mut self, Request { pod, start, .. }: &Request, cause: &Error) -> bool {
        let isolated = match self.has_policies_synced().await {
            true => self.controller.isolates(pod),
            false => self.checkpoint.as_ref().is_none_or(|known| {
                known.namespaces.contains(pod.namespace()) && (known.programmed || *start != Start::Container)
            }),
        };
        let kernel = self.table.read().await;
        match start {
            // Its sandbox was admitted under the rules that the kernel still has.
            Start::Container => !isolated || kernel.is_some_and(|rules| !rules.is_empty()),
            _ if isolated || matches!(cause, Error::Conntrack(_)) => false,
            // It needs no rules, but must not inherit those of a former pod, nor its flows.
            _ => match kernel {
                Some(rules) if rules.is_empty() => true,
                Some(rules) if !pod.addresses.iter().any(|address| rules.mentions(*address)) => {
                    let addresses = pod.addresses.iter().copied().collect();
                    blocking(move || conntrack::delete(&addresses)).await.is_ok()
                }
                _ => false,
            },
        }
    }
}
