//! Keeps the kernel's table of one family equal to a [`Table`]. Upstream: `Proxier.syncProxyRules`.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_health::{Area, Check};
use skiff_kube::{Backoff, ObjectKey};
use skiff_nftables::{CommandError, Family, command, netlink};
use tracing::{debug, info, warn};

use crate::config::Config;
use crate::conntrack::Cleanup;
use crate::dialect::Dialect;
use crate::inventory::{Fingerprint, Inventory, Reader};
use crate::items::Item;
use crate::layout::{self, Chain, LOCALHOST_GUARD, TABLE};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::route::Frontend;
use crate::script::Script;
use crate::table::Table;
use crate::{blocking, checkpoint, sysctl};

/// The table in which rules are tried. It is never committed.
pub(crate) const TRIAL_TABLE: &str = "skiff-proxy-trial";
/// The pauses after failed syncs.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// One family's table, as desired and as in the kernel.
pub(crate) struct Ruleset {
    pub(crate) table: Table,
    /// Services that lost a frontend or were refused, for the caller to report.
    pub(crate) problems: Vec<(ObjectKey, Problem)>,
    /// Why syncs fail, once two in a row have.
    pub(crate) failure: Option<String>,
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    nft: PathBuf,
    fixed: Vec<Chain>,
    /// The kernel's handle of the table that was last replaced.
    handle: Option<u64>,
    /// The nftables generation at which the table was last found intact.
    verified: Option<u32>,
    /// Empty chains that await deletion.
    unused_chains: BTreeSet<String>,
    /// Set while a conntrack clean-up is due: the UDP frontends that have changed or gone.
    stale_flows: Option<BTreeSet<Frontend>>,
    /// Set while syncs fail: when to try again.
    retry: Option<(Instant, Backoff)>,
    check: Check,
}

impl Ruleset {
    pub(crate) fn new(
        family: Family,
        config: Arc<Config>,
        metrics: Arc<Metrics>,
        nft: PathBuf,
        dialect: Dialect,
    ) -> Ruleset {
        Ruleset {
            table: Table::new(family, dialect),
            failure: None,
            problems: Vec::new(),
            fixed: layout::fixed_chains(&config, family),
            config,
            metrics,
            nft,
            handle: None,
            verified: None,
            unused_chains: BTreeSet::new(),
            stale_flows: None,
            retry: None,
            check: Check::new(Area::Node),
        }
    }

    /// Reads which Services an earlier run was serving.
    pub(crate) async fn restore(&mut self) {
        if let (family, Some(dir)) = (self.table.family, self.config.checkpoint_dir.clone()) {
            self.table.restore(blocking(move || checkpoint::read(&dir, family)).await);
        }
    }

    /// Commits what is pending, unless it is too soon after a failure. Only the first of a run of failures is an error.
    pub(crate) async fn sync(&mut self) -> Result<(), CommandError> {
        if self.retry.as_ref().is_some_and(|(at, _)| Instant::now() < *at) {
            return Ok(());
        }
        match (self.commit().await, self.retry.take()) {
            (Ok(()), None) => {}
            (Ok(()), Some(_)) => {
                self.check.pass();
                self.failure = None;
                info!(family = %self.table.family, "the rules of Services are in force again")
            }
            (Err(error), earlier) => {
                self.check.fail(format!("the service proxy cannot apply the rules of Services: {error}"));
                let first = earlier.is_none();
                let mut backoff = earlier.map_or(RETRY, |(_, backoff)| backoff);
                self.retry = Some((Instant::now() + backoff.delay(), backoff));
                if first {
                    return Err(error);
                }
                self.failure.get_or_insert_with(|| error.to_string());
            }
        }
        Ok(())
    }

    /// One transaction. Services that nft refuses are withdrawn from it.
    async fn commit(&mut self) -> Result<(), CommandError> {
        let started = Instant::now();
        let mut full = false;
        if self.table.is_pending() {
            let mut updated = self.update().await;
            if matches!(updated, Some(Err(CommandError::Failed { .. }))) && self.withdraw_refused().await {
                updated = self.update().await;
            }
            if let Some(Err(error)) = &updated {
                warn!(%error, "cannot update the service proxy's rules; replacing them");
                self.metrics.sync_failed(self.table.family);
            }
            full = !matches!(updated, Some(Ok(())));
            if full {
                self.table.invalidate();
                self.replace().await.inspect_err(|_| self.metrics.sync_failed(self.table.family))?;
            }
            self.metrics.synced(&self.table, full, started.elapsed());
            debug!(family = %self.table.family, full, elapsed = ?started.elapsed(), "synced the service proxy");
        }
        let stale = self.table.commit();
        if full || !stale.is_empty() {
            self.stale_flows.get_or_insert_default().extend(stale);
        }
        let family = self.table.family;
        if let Some((holders, dir)) = self.table.settle().zip(self.config.checkpoint_dir.as_ref()) {
            let (holders, dir) = (holders.clone(), dir.clone());
            blocking(move || checkpoint::write(&dir, family, &holders)).await;
        }
        Ok(())
    }

    /// Applies the changes; `None` where the kernel's state is not known.
    async fn update(&mut self) -> Option<Result<(), CommandError>> {
        let [removed, added] = self.table.changes()?;
        let applied = self.apply(self.script().update(&removed, &added)).await;
        if applied.is_ok() {
            self.unused_chains.extend(chains(removed).map(|chain| chain.name.clone()));
            for chain in chains(added) {
                self.unused_chains.remove(&chain.name);
            }
        }
        Some(applied)
    }

    async fn replace(&mut self) -> Result<(), CommandError> {
        let family = self.table.family;
        let present = read(family, Reader::inventory).await.unwrap_or_else(|error| {
            warn!(%error, "cannot read the service proxy's table; session affinity is reset");
            None
        });
        let localhost = self.config.localhost_nodeports(family);
        if !localhost && present.as_ref().is_some_and(|present| present.chains.contains(LOCALHOST_GUARD)) {
            sysctl::route_localnet(false).await;
        }
        let mut kept = present.as_ref();
        while let Err(error) = self.apply(self.whole(kept)).await {
            let refused = matches!(error, CommandError::Failed { .. });
            if refused && self.withdraw_refused().await {
                continue;
            }
            // Another version may have left a set or a chain of another type.
            if !refused || kept.take().is_none() {
                return Err(error);
            }
        }
        if localhost {
            sysctl::route_localnet(true).await;
        }
        self.unused_chains = kept.map(|kept| kept.chains.clone()).unwrap_or_default();
        for chain in chains(self.table.items()).chain(&self.fixed) {
            self.unused_chains.remove(&chain.name);
        }
        self.stale_flows
            .get_or_insert_default()
            .extend(present.into_iter().flat_map(|old| old.udp_frontends));
        self.handle = read(family, Reader::handle).await.ok().flatten();
        Ok(())
    }

    fn whole(&self, present: Option<&Inventory>) -> Script {
        self.script().replace(
            self.table.dialect,
            &self.fixed,
            &self.table.items().collect::<Vec<_>>(),
            present,
        )
    }

    /// Finds the pending Services that nft refuses, by bisection, and withdraws them. Whether there were any.
    async fn withdraw_refused(&mut self) -> bool {
        let suspects = self.table.pending_services();
        if suspects.is_empty() || self.trial(&[]).await.is_err() {
            return false;
        }
        let mut found = false;
        let mut groups = vec![&suspects[..]];
        while let Some(group) = groups.pop() {
            let Err(CommandError::Failed { output, .. }) = self.trial(group).await else { continue };
            if let [service] = group {
                let conflicts = self.table.set(service, 0, Default::default());
                self.problems.extend(conflicts);
                self.problems.push(((**service).clone(), Problem::Refused(output)));
                found = true;
            } else {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([first, second].into_iter().filter(|half| !half.is_empty()));
            }
        }
        found
    }

    /// Has nft and the kernel check a table with only these Services.
    async fn trial(&self, services: &[Arc<ObjectKey>]) -> Result<(), CommandError> {
        let items = self.table.items_of(services);
        let script = Script::new(self.table.family, TRIAL_TABLE);
        let script =
            script.replace(self.table.dialect, &self.fixed, &items.iter().collect::<Vec<_>>(), None).finish();
        command::run(&self.nft, &["--check", "-f", "-"], &script).await.map(drop)
    }

    /// Makes the next sync a full one if the table was deleted or flushed, in whole or in part.
    pub(crate) async fn verify(&mut self) {
        if self.table.is_pending() {
            return;
        }
        let (family, verified) = (self.table.family, self.verified);
        let found = read(family, move |reader| match netlink::generation() {
            generation @ Some(_) if generation == verified => Ok(None),
            generation => Ok(Some((generation, reader.fingerprint()?))),
        });
        match found.await {
            Ok(None) => {}
            Ok(Some((generation, found))) if found.is_some() && found == self.fingerprint() => {
                self.verified = generation;
                self.delete_unused_chains().await;
            }
            Ok(Some(_)) => {
                info!(%family, "the service proxy's rules were flushed or changed; restoring them");
                self.table.invalidate();
            }
            Err(error) => debug!(%error, %family, "cannot read the service proxy's table"),
        }
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        let rules = chains(self.table.items()).chain(&self.fixed).map(|chain| chain.rules.len()).sum();
        let filled_sets = layout::Set::all().filter(|set| self.table.is_filled(*set)).collect();
        Some(Fingerprint { handle: self.handle?, rules, filled_sets })
    }

    async fn delete_unused_chains(&mut self) {
        if self.unused_chains.is_empty() {
            return;
        }
        match self.apply(self.script().delete_chains(&self.unused_chains)).await {
            Ok(()) => self.unused_chains.clear(),
            // They are empty, so they do no harm until the next attempt.
            Err(error) => debug!(%error, "cannot delete unused chains of the service proxy"),
        }
    }

    /// The conntrack clean-up that is due, if any.
    pub(crate) fn take_cleanup(&mut self) -> Option<Cleanup> {
        // Before the rules are in force, a deleted flow would come back as it was.
        let former = self.stale_flows.take_if(|_| !self.table.is_pending())?;
        Some(Cleanup {
            family: self.table.family,
            frontends: self.table.routes().map(|(at, route)| (at, route.backends.clone())).collect(),
            former,
            service_cidrs: self.config.service_cidrs.clone(),
            exempt: self.config.exempt.clone(),
        })
    }

    fn script(&self) -> Script {
        Script::new(self.table.family, TABLE)
    }

    async fn apply(&self, script: Script) -> Result<(), CommandError> {
        command::run(&self.nft, &["-f", "-"], &script.finish()).await.map(drop)
    }
}

/// The chains among sorted items.
fn chains<'a>(items: impl IntoIterator<Item = &'a Item>) -> impl Iterator<Item = &'a Chain> {
    let before_elements = items.into_iter().take_while(|item| !matches!(item, Item::Element(..)));
    before_elements.filter_map(|item| if let Item::Chain(chain) = item { Some(&**chain) } else { None })
}

async fn read<T: Send + 'static>(
    family: Family,
    read: impl FnOnce(&mut Reader) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(move || read(&mut Reader::open(family)?)).await
}

/// Deletes a family's table, if there is one.
pub(crate) async fn remove(nft: &std::path::Path, family: Family) {
    let (present, guarded) = match read(family, |reader| Ok((reader.handle()?, reader.inventory()?))).await {
        Ok((handle, found)) => {
            (handle.is_some(), found.is_some_and(|old| old.chains.contains(LOCALHOST_GUARD)))
        }
        Err(_) => (false, false),
    };
    if guarded {
        sysctl::route_localnet(false).await;
    }
    if present {
        match command::run(nft, &["-f", "-"], &skiff_nftables::delete_table(family, TABLE)).await {
            Ok(_) => info!(%family, "removed the service proxy's rules"),
            Err(error) => warn!(%error, %family, "cannot remove the service proxy's rules"),
        }
    }
}
