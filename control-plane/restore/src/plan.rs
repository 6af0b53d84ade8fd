//! Compares saved objects with the cluster, and changes nothing.

use std::collections::HashSet;
use std::sync::Arc;

use skiff_kube::Client;
use skiff_kube::core::{Namespace, PersistentVolume, PersistentVolumeClaim, Service};
use tokio::time::Instant;

use crate::cluster::{Cluster, WAIT_TIMEOUT};
use crate::helm::Releases;
use crate::owners::{self, Owners};
use crate::services::Allocations;
use crate::{Action, Error, Selection, Step, fields, managed_fields, rules, volumes};

/// Gets each step before it is taken up, with the percentage that is done.
pub type Report<'a> = &'a dyn Fn(u64, &Step);

/// The steps of a restore.
pub struct Plan {
    pub(crate) cluster: Cluster,
    pub(crate) steps: Vec<Step>,
}

impl Plan {
    /// Waits up to a minute for namespaces and volumes that are being deleted. The client must write as
    /// [`FIELD_MANAGER`](crate::FIELD_MANAGER).
    ///
    /// # Errors
    /// The cluster cannot be read, or a namespace is still being deleted. Any other error is that of one step.
    pub async fn new(
        client: Arc<dyn Client>,
        selection: Selection,
        report: Report<'_>,
    ) -> Result<Plan, Error> {
        let cluster = Cluster(client);
        let mut steps: Vec<Step> =
            selection.0.into_iter().map(|(saved, policy)| Step::new(saved, policy)).collect();
        steps.sort_by_cached_key(|step| {
            (rules::rank(&step.saved), step.namespace().to_owned(), step.object())
        });

        let deadline = Instant::now() + WAIT_TIMEOUT;
        for step in steps.iter().filter(|step| step.saved.is::<Namespace>() && step.writes()) {
            report(0, step);
            let live = cluster.wait_while(&step.saved, deadline, fields::is_deleting).await?;
            if live.as_ref().is_some_and(fields::is_deleting) {
                return Err(Error::NamespaceTerminating(step.saved.key.name.clone()));
            }
        }
        let allocations = match steps.iter().any(|step| step.saved.is::<Service>()) {
            true => Allocations::read(&cluster).await?,
            false => Allocations::default(),
        };
        let wanted = steps.iter().filter(|step| step.writes()).map(|step| step.saved.metadata.uid.clone());
        let mut planner = Planner {
            cluster: &cluster,
            allocations,
            owners: Owners::new(&steps),
            releases: Releases::new(&steps),
            wanted: wanted.collect(),
            deadline: Instant::now() + WAIT_TIMEOUT,
        };
        let (total, mut planned) = (steps.len(), Vec::new());
        for mut step in steps {
            if step.writes() {
                report(percent(planned.len(), total), &step);
                match planner.plan(&mut step, &planned).await {
                    Ok(()) => {}
                    Err(error) if error.is_fatal() => return Err(error),
                    Err(error) => (step.action, step.error) = (Action::Skip, Some(error)),
                }
            }
            planned.push(step);
        }
        planned.sort_by_key(|step| (rules::rank(&step.saved), step.allocates));
        Ok(Plan { cluster, steps: planned })
    }

    /// The steps, in the order of their writes.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }
}

pub(crate) fn percent(done: usize, total: usize) -> u64 {
    (done * 100 / total.max(1)) as u64
}

struct Planner<'a> {
    cluster: &'a Cluster,
    allocations: Allocations,
    owners: Owners,
    releases: Releases,
    /// The old UIDs of the objects that exist after the restore.
    wanted: HashSet<String>,
    /// For all volumes that are being reclaimed.
    deadline: Instant,
}

impl Planner<'_> {
    async fn plan(&mut self, step: &mut Step, earlier: &[Step]) -> Result<(), Error> {
        if step.saved.is::<PersistentVolume>() {
            volumes::plan_volume(self.cluster, step, self.deadline).await?;
        } else {
            let live = self.cluster.get(&step.saved).await?;
            step.observe(live)?;
        }
        if step.action == Action::Skip {
            return Ok(());
        }
        if step.saved.is::<PersistentVolumeClaim>() {
            volumes::plan_claim(step, earlier);
        }
        self.releases.plan(self.cluster, step).await?;
        self.allocations.plan(step);
        self.plan_owners(step).await?;
        if let Some(live) = &step.live {
            let (before, after) = step.contents();
            let is_complete = before == Some(after)
                && step.owners.is_empty()
                && !step.has_kept_data
                && managed_fields::restored(&step.saved, live).is_none();
            step.action = if is_complete { Action::Unchanged } else { Action::Update };
        }
        Ok(())
    }

    async fn plan_owners(&mut self, step: &mut Step) -> Result<(), Error> {
        for owner in step.saved.metadata.owners() {
            if !owners::lacks(step.live.as_ref().unwrap_or_default(), owner) {
                continue;
            }
            if self.wanted.contains(&owner.uid)
                || self.owners.resolve(self.cluster, &step.saved, owner).await?.is_some()
            {
                step.owners.push(owner.clone());
            } else {
                step.notes.push(owners::missing(owner));
            }
        }
        Ok(())
    }
}
