//! Carries out a plan.

use serde_json::Value;
use skiff_kube::core::ServiceAccount;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, POLL_INTERVAL, WAIT_TIMEOUT};
use crate::fields::{self, items};
use crate::owners::{self, Owners};
use crate::plan::percent;
use crate::{Action, Error, Plan, Report, Saved, Step, managed_fields, services, stateful_sets, volumes};

impl Plan {
    /// Writes the objects, and returns the steps with their errors. A failure does not stop the other steps, unless
    /// the API server is unreachable.
    pub async fn apply(self, report: Report<'_>) -> Vec<Step> {
        let Plan { cluster, steps } = self;
        let (total, mut done) = (steps.len(), Vec::new());
        let mut fatal: Option<Error> = None;
        for mut step in steps {
            if step.writes() {
                report(percent(done.len(), total), &step);
                step.error = match fatal {
                    None => write(&cluster, &mut step, &done).await.err(),
                    fatal => fatal,
                };
                fatal = step.error.clone().filter(Error::is_fatal);
            }
            done.push(step);
        }
        let mut owners = Owners::new(&done);
        for step in done.iter_mut().filter(|step| step.writes() && !step.owners.is_empty()) {
            step.error = match fatal {
                None => add_owners(&cluster, &mut owners, step).await.err(),
                fatal => fatal,
            };
            fatal = step.error.clone().filter(Error::is_fatal);
        }
        done
    }
}

async fn write(cluster: &Cluster, step: &mut Step, earlier: &[Step]) -> Result<(), Error> {
    stateful_sets::check_claims(step, earlier)?;
    // First, so that the data cannot expire below a volume that exists.
    if step.has_kept_data {
        volumes::restore_data(cluster, &step.saved).await?;
    }
    match step.action {
        Action::Create => create(cluster, step).await?,
        _ => update(cluster, step).await?,
    }
    restore_managers(cluster, &step.saved).await?;
    if step.saved.is_crd() {
        wait_until_served(cluster, &step.saved).await?;
    }
    Ok(())
}

/// Asks discovery, since a server may lag behind the condition `Established`.
async fn wait_until_served(cluster: &Cluster, crd: &Saved) -> Result<(), Error> {
    let spec = &crd.value["spec"];
    let Some(version) = items(&spec["versions"]).iter().find(|version| version["served"] == true) else {
        return Ok(());
    };
    let [group, version, kind] = [&spec["group"], &version["name"], &spec["names"]["kind"]]
        .map(|name| name.as_str().unwrap_or_default());
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while cluster.discover(&format!("{group}/{version}"), kind).await?.is_none() {
        if Instant::now() >= deadline {
            return Err(Error::NotEstablished);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn create(cluster: &Cluster, step: &mut Step) -> Result<(), Error> {
    let Err(error) = cluster.create(&step.saved, &step.desired).await else { return Ok(()) };
    if error.is_already_exists() {
        return update(cluster, step).await;
    }
    if error.code() == Some(422) {
        for (object, what) in services::fallbacks(step) {
            match cluster.create(&step.saved, &object).await {
                Ok(()) => {
                    step.notes.push(format!("got {what}: {error}"));
                    return Ok(());
                }
                Err(other) if other.code() == Some(422) => {}
                Err(other) => return Err(other.into()),
            }
        }
    }
    Err(error.into())
}

async fn update(cluster: &Cluster, step: &Step) -> Result<(), Error> {
    let (saved, (before, after)) = (&step.saved, step.contents());
    if before.as_ref() == Some(&after) {
        return Ok(());
    }
    // A new namespace gets one by itself.
    let is_expected = before.is_none() && saved.is::<ServiceAccount>() && saved.key.name == "default";
    let change = |live: &Value| match fields::content(saved, live) {
        _ if fields::is_deleting(live) => Err(Error::Terminating),
        current if current == after => Ok(None),
        current if is_expected || before.as_ref() == Some(&current) => {
            Ok(Some(fields::for_update(saved, &after, live)))
        }
        _ => Err(Error::Changed),
    };
    cluster.modify(saved, change).await
}

async fn add_owners(cluster: &Cluster, owners: &mut Owners, step: &mut Step) -> Result<(), Error> {
    for owner in &step.owners {
        match owners.resolve(cluster, &step.saved, owner).await? {
            Some(owner) => cluster.modify(&step.saved, |live| Ok(owners::added(live, &owner))).await?,
            None => step.notes.push(owners::missing(owner)),
        }
    }
    restore_managers(cluster, &step.saved).await
}

async fn restore_managers(cluster: &Cluster, saved: &Saved) -> Result<(), Error> {
    cluster.modify(saved, |live| Ok(managed_fields::restored(saved, live))).await
}
