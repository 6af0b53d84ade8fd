//! Deployments: a replica set for each template, and pods that move from the old ones to the
//! new one.
//!
//! * `family`: which replica set is the new one, and what they know of their deployment.
//! * `rollout`: how many pods each gets.
//! * `status`: what users are told.

mod replica_sets;
mod rolling;
mod status;

use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;

use self::replica_sets::{Family, HASH, Member, REVISION, is_same};
use self::rolling::{Limits, Size};
use self::status::{Step, is_complete};
use crate::controller::{Controller, sides};
use crate::hash;
use crate::key::Key;
use crate::lister::Lister;
use crate::owner::{self, Owner};
use crate::pod::Pod;
use crate::work::{Work, exactly, uid};

/// Looks after all deployments.
pub(crate) struct Deployments {
    deployments: Lister,
    sets: Lister,
    pods: Lister,
}

impl Deployments {
    pub(crate) fn new(client: &Client) -> Result<Deployments> {
        Ok(Deployments {
            deployments: Lister::new(client, "apps", "deployments")?,
            sets: Lister::new(client, "apps", "replicasets")?,
            pods: Lister::new(client, "", "pods")?,
        })
    }

    /// Gives a set another size.
    async fn scale(
        &self,
        work: &Work,
        owner: &Owner<'_>,
        limits: &Limits,
        set: &Member,
        size: i64,
    ) -> Result<()> {
        let limits = *limits;
        let change = move |set: &mut Value| {
            set["spec"]["replicas"] = size.into();
            replica_sets::note_size(set, &limits);
            Ok(())
        };
        work.edit(&self.sets, &set.key, uid(&set.object), change).await?;
        let before = set.count("spec.replicas");
        if before != size {
            let direction = if size > before { "up" } else { "down" };
            let message = format!("Scaled {direction} replica set {} from {before} to {size}", set.key.name);
            work.tell(owner.object, "ScalingReplicaSet", message);
        }
        Ok(())
    }

    /// Sees to it that there is a set with the deployment's template, and that it knows its number.
    async fn establish(
        &self,
        work: &Work,
        owner: &Owner<'_>,
        limits: &Limits,
        family: &mut Family,
    ) -> Result<Step> {
        let revision = family.revision();
        let (step, new) = match family.new.take() {
            Some(set) => {
                let (deployment, ready) =
                    (owner.object.clone(), owner.object["spec"].get("minReadySeconds").cloned());
                let mut noted = set.object.clone();
                let note = move |set: &mut Value| {
                    replica_sets::note(set, &deployment, revision);
                    if let Some(ready) = &ready {
                        set["spec"]["minReadySeconds"] = ready.clone();
                    }
                    Ok(())
                };
                note(&mut noted)?;
                let found = Step::Found(set.key.name.clone());
                let known = if noted == set.object {
                    set
                } else {
                    Member::new(work.edit(&self.sets, &set.key, uid(&set.object), note).await?)
                };
                (found, known)
            }
            None => {
                let total = family.sum("spec.replicas");
                let made =
                    self.create(work, owner, limits, revision, rolling::of_new(limits, total, 0)).await?;
                (Step::Created(made.key.name.clone()), made)
            }
        };
        self.number(work, owner, new.revision()).await?;
        family.new = Some(new);
        Ok(step)
    }

    /// Notes the number of the template in the deployment.
    async fn number(&self, work: &Work, owner: &Owner<'_>, revision: i64) -> Result<()> {
        let revision = Value::from(revision.to_string());
        if owner.object["metadata"]["annotations"].get(REVISION) == Some(&revision) {
            return Ok(());
        }
        let change = move |deployment: &mut Value| {
            deployment["metadata"]["annotations"][REVISION] = revision.clone();
            Ok(())
        };
        work.edit(&self.deployments, owner.key, owner.uid(), change).await.map(drop)
    }

    async fn create(
        &self,
        work: &Work,
        owner: &Owner<'_>,
        limits: &Limits,
        revision: i64,
        size: i64,
    ) -> Result<Member> {
        let spec = &owner.object["spec"];
        let collisions = owner.object["status"]["collisionCount"].as_i64().unwrap_or(0);
        let hash = hash::name(&spec["template"], collisions);
        let (mut template, mut selector) = (spec["template"].clone(), spec["selector"].clone());
        template["metadata"]["labels"][HASH] = hash.clone().into();
        selector["matchLabels"][HASH] = hash.clone().into();
        let name = format!("{}-{hash}", owner.key.name);
        let mut set = json!({
            "metadata": {
                "name": name,
                "labels": template["metadata"]["labels"],
                "ownerReferences": [owner.reference()],
            },
            "spec": { "replicas": size, "selector": selector, "template": template },
        });
        if let Some(ready) = spec.get("minReadySeconds") {
            set["spec"]["minReadySeconds"] = ready.clone();
        }
        replica_sets::note(&mut set, owner.object, revision);
        replica_sets::note_size(&mut set, limits);
        match work.create(&self.sets, &owner.key.namespace, set).await {
            Ok(made) => {
                if size > 0 {
                    let message = format!("Scaled up replica set {name} from 0 to {size}");
                    work.tell(owner.object, "ScalingReplicaSet", message);
                }
                Ok(Member::new(made))
            }
            Err(error) if error.reason() == "AlreadyExists" => {
                self.taken(work, owner, &Key::new(&owner.key.namespace, &name), error).await
            }
            Err(error) => {
                work.warn(
                    owner.object,
                    "ReplicaSetCreateError",
                    format!("Failed to create new replica set {name:?}: {error}"),
                );
                Err(error)
            }
        }
    }

    /// The name of a new set is taken: by itself, which the cache did not know yet, or by one with
    /// another template, and the next try gets another name.
    async fn taken(&self, work: &Work, owner: &Owner<'_>, key: &Key, error: Error) -> Result<Member> {
        let found = work.client.get(&self.sets.target(key)).await?;
        let owners = found["metadata"]["ownerReferences"].as_array();
        let own = owners.into_iter().flatten().any(|one| one["uid"] == owner.uid());
        if own && is_same(&found["spec"]["template"], &owner.object["spec"]["template"]) {
            return Ok(Member::new(found));
        }
        let mut status = owner.object["status"].clone();
        status["collisionCount"] = (status["collisionCount"].as_i64().unwrap_or(0) + 1).into();
        work.report(&self.deployments, owner.key, owner.object, status).await?;
        Err(error)
    }

    /// The next step from old pods to new ones.
    async fn roll(&self, work: &Work, owner: &Owner<'_>, limits: &Limits, family: &Family) -> Result<()> {
        let Some(new) = &family.new else { return Ok(()) };
        let old: Vec<Size> = family.old.iter().map(Member::size).collect();
        let all: Vec<&Member> = family.all().collect();
        for (index, size) in rolling::step(limits, &new.size(), &old) {
            self.scale(work, owner, limits, all[index], size).await?;
        }
        Ok(())
    }

    /// Ends all old pods; answers whether they are gone.
    async fn end_old(
        &self,
        work: &Work,
        owner: &Owner<'_>,
        limits: &Limits,
        family: &Family,
    ) -> Result<bool> {
        let mut gone = true;
        for set in &family.old {
            if set.count("spec.replicas") > 0 {
                self.scale(work, owner, limits, set, 0).await?;
                gone = false;
            }
            let pods = Pod::all(&self.pods.cache.controlled(uid(&set.object)))?;
            gone &= set.count("status.replicas") == 0 && pods.iter().all(Pod::is_over);
        }
        Ok(gone)
    }

    /// The deployment has got another size, or is paused and only follows its size.
    async fn resize(&self, work: &Work, owner: &Owner<'_>, limits: &Limits, family: &Family) -> Result<()> {
        let active: Vec<&Member> = family.all().filter(|set| set.count("spec.replicas") > 0).collect();
        let newest = family.new.as_ref().or(family.old.last());
        let only = match active.as_slice() {
            [] => newest,
            [one] => Some(*one),
            _ => None,
        };
        if let Some(only) = only {
            return self.scale(work, owner, limits, only, limits.wanted).await;
        }
        let is_full = |set: &Member| {
            let size = set.size();
            size.wanted == limits.wanted && size.available == limits.wanted && !set.is_resized(limits)
        };
        if family.new.as_ref().is_some_and(is_full) {
            for old in active.iter().filter(|set| family.new.as_ref().is_none_or(|new| new.key != set.key)) {
                self.scale(work, owner, limits, old, 0).await?;
            }
            return Ok(());
        }
        // The new one first, and then from the newest old one to the oldest.
        let mut sets: Vec<&Member> = family.new.iter().collect();
        sets.extend(family.old.iter().rev());
        sets.retain(|set| set.count("spec.replicas") > 0);
        let sizes: Vec<Size> = sets.iter().map(|set| set.size()).collect();
        let mut wanted: Vec<i64> = sizes.iter().map(|size| size.wanted).collect();
        if limits.rolling {
            rolling::share(limits, &sizes).into_iter().for_each(|(index, size)| wanted[index] = size);
        }
        for (set, size) in sets.into_iter().zip(wanted) {
            self.scale(work, owner, limits, set, size).await?;
        }
        Ok(())
    }

    /// Forgets the oldest templates.
    async fn forget(&self, work: &Work, owner: &Owner<'_>, family: &Family) -> Result<()> {
        let kept = owner.object["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(10);
        let mut idle: Vec<&Member> = family.old.iter().filter(|set| set.is_idle()).collect();
        idle.sort_by_key(|set| set.revision());
        let surplus = family.old.len().saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX));
        for set in idle.into_iter().take(surplus) {
            work.delete(&self.sets, &set.key, exactly(uid(&set.object))).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Controller for Deployments {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.deployments, &self.sets, &self.pods]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind != self.pods.kind() {
            return owner::due(&self.deployments, kind, change);
        }
        // One that replaces all its pods waits until the old ones are gone.
        if change.after.is_some() {
            return Vec::new();
        }
        let sets = sides(change).filter_map(|pod| {
            let set = pod.controller().filter(|controller| &*controller.kind == self.sets.kind())?;
            let set = self.sets.get(&Key::new(pod.namespace(), &set.name))?;
            Some(Key::new(pod.namespace(), &set.controller()?.name))
        });
        sets.collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.deployments.get(key) else { return Ok(None) };
        let deployment = stored.value()?;
        let owner = Owner::new(&self.deployments, key, &deployment)?;
        let sets = owner.claim(work, &self.sets).await?;
        let sets = sets.iter().map(|set| set.value().map(Member::new)).collect::<Result<Vec<_>>>()?;
        let mut family = Family::of(&deployment, sets);
        let limits = Limits::of(&deployment);
        let mut step = Step::None;
        let paused = object::flag(&deployment, "spec.paused");
        if owner.is_deleting() {
            // What it owns goes with it.
        } else if paused || family.is_resized(&limits) {
            self.resize(work, &owner, &limits, &family).await?;
            if paused {
                self.forget(work, &owner, &family).await?;
            }
        } else if limits.rolling {
            step = self.establish(work, &owner, &limits, &mut family).await?;
            self.roll(work, &owner, &limits, &family).await?;
        } else if self.end_old(work, &owner, &limits, &family).await? {
            step = self.establish(work, &owner, &limits, &mut family).await?;
            if let Some(new) = family.new.as_ref().filter(|new| new.count("spec.replicas") != limits.wanted) {
                self.scale(work, &owner, &limits, new, limits.wanted).await?;
            }
        }
        let (status, late) = status::status(&deployment, &family, &limits, &step);
        if !paused && is_complete(&status, &limits) {
            self.forget(work, &owner, &family).await?;
        }
        work.report(&self.deployments, key, &deployment, status).await?;
        Ok(late.map(|seconds| Duration::from_secs(seconds.unsigned_abs() + 1)))
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Deployments::new(&context.legacy.client)?);
    Ok(())
}
