//! Stateful sets: pods with names of their own, made and ended in order, each with its volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;

use crate::amount;
use crate::controller::Controller;
use crate::history::{self, LABEL, Revision};
use crate::key::Key;
use crate::lister::Lister;
use crate::owner::{self, Owner};
use crate::pod::{self, Name, Pod};
use crate::replicas::{BURST, counted, create, delete, min_ready, wanted};
use crate::work::{Work, uid};

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// Looks after all stateful sets.
pub(crate) struct StatefulSets {
    sets: Lister,
    pods: Lister,
    claims: Lister,
    revisions: Lister,
}

/// A set, its pods by their numbers, and its templates.
struct Picture {
    pods: BTreeMap<u64, Pod>,
    /// Numbers that are wanted.
    first: u64,
    end: u64,
    /// The template of all pods before the rollout, and the one after it.
    current: Revision,
    update: Revision,
    /// Pods with lower numbers keep the current template.
    partition: u64,
    /// Pods may be made and ended all at once.
    parallel: bool,
    min_ready: i64,
    now: i64,
}

/// What is to be done next.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    /// Numbers of pods to make.
    make: Vec<u64>,
    /// Numbers of pods to end.
    end: Vec<u64>,
}

impl Picture {
    fn is_available(&self, pod: &Pod) -> bool {
        pod.is_active() && pod.phase() == "Running" && pod.is_available(self.min_ready, self.now)
    }

    fn is_of(pod: &Pod, revision: &Revision) -> bool {
        pod.stored.label(LABEL) == Some(&revision.name)
    }

    /// The template of a new pod.
    fn revision(&self, number: u64) -> &Revision {
        if number < self.partition { &self.current } else { &self.update }
    }

    /// First every wanted pod is there and well, from the lowest number up; then those that are
    /// not wanted end, from the highest down; then old ones are replaced, from the highest down.
    fn plan(&self, rolls: bool, unavailable: usize) -> Plan {
        let mut plan = Plan::default();
        for number in self.first..self.end {
            let well = match self.pods.get(&number) {
                // The others come next time.
                None if plan.make.len() >= BURST => break,
                None => {
                    plan.make.push(number);
                    false
                }
                Some(pod) if pod.is_over() && !pod.is_deleting() => {
                    plan.end.push(number);
                    false
                }
                Some(pod) => self.is_available(pod),
            };
            if !well && !self.parallel {
                return plan;
            }
        }
        let surplus = self.pods.iter().rev().filter(|(number, _)| !(self.first..self.end).contains(number));
        for (number, pod) in surplus {
            if !pod.is_deleting() {
                plan.end.push(*number);
            }
            if !self.parallel {
                return plan;
            }
        }
        if !plan.make.is_empty() || !plan.end.is_empty() || !rolls {
            return plan;
        }
        let mut down = 0;
        for number in (self.partition.max(self.first)..self.end).rev() {
            let Some(pod) = self.pods.get(&number) else { continue };
            let well = self.is_available(pod);
            if !Picture::is_of(pod, &self.update) && !pod.is_deleting() {
                plan.end.push(number);
                down += 1;
            } else if !well {
                down += 1;
            }
            if down >= unavailable {
                break;
            }
        }
        plan
    }

    fn status(&self, set: &Value) -> Value {
        let there: Vec<&Pod> = self.pods.values().filter(|pod| !pod.is_over()).collect();
        let count = |is: &dyn Fn(&Pod) -> bool| there.iter().filter(|pod| is(pod)).count();
        let updated = count(&|pod| !pod.is_deleting() && Picture::is_of(pod, &self.update));
        let ready = count(&|pod| pod.phase() == "Running" && pod.is_ready());
        let wanted = (self.end - self.first) as usize;
        let done =
            updated == wanted && ready == wanted && there.len() == wanted && self.partition <= self.first;
        let current = if done { &self.update } else { &self.current };
        let mut status = counted(json!({
            "observedGeneration": set["metadata"]["generation"],
            "replicas": there.len(),
            "readyReplicas": ready,
            "currentReplicas": count(&|pod| !pod.is_deleting() && Picture::is_of(pod, current)),
            "updatedReplicas": updated,
            "collisionCount": set["status"]["collisionCount"],
        }));
        status["currentRevision"] = current.name.clone().into();
        status["updateRevision"] = self.update.name.clone().into();
        status["availableReplicas"] = count(&|pod| self.is_available(pod)).into();
        status
    }
}

/// The number at the end of a pod's name.
fn number(set: &str, pod: &Pod) -> Option<u64> {
    pod.name().strip_prefix(set)?.strip_prefix('-')?.parse().ok()
}

impl StatefulSets {
    pub(crate) fn new(client: &Client) -> Result<StatefulSets> {
        Ok(StatefulSets {
            sets: Lister::new(client, "apps", "statefulsets")?,
            pods: Lister::new(client, "", "pods")?,
            claims: Lister::new(client, "", "persistentvolumeclaims")?,
            revisions: Lister::new(client, "apps", "controllerrevisions")?,
        })
    }

    /// Makes the claims of a pod that are not there yet.
    async fn claim_volumes(
        &self,
        work: &Work,
        set: &Owner<'_>,
        number: u64,
    ) -> Result<Vec<(String, String)>> {
        let mut volumes = Vec::new();
        for template in set.object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
            let volume = object::text(template, "metadata.name").to_owned();
            let name = format!("{volume}-{}-{number}", set.key.name);
            if self.claims.get(&Key::new(&set.key.namespace, &name)).is_none() {
                let mut claim = json!({ "metadata": template["metadata"], "spec": template["spec"] });
                claim["metadata"]["name"] = name.clone().into();
                for (key, value) in
                    set.object["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten()
                {
                    claim["metadata"]["labels"][key] = value.clone();
                }
                match work.create(&self.claims, &set.key.namespace, claim).await {
                    Err(error) if error.reason() == "AlreadyExists" => {}
                    made => {
                        made?;
                        let message = format!(
                            "create Claim {name} Pod {}-{number} in StatefulSet {} success",
                            set.key.name, set.key.name
                        );
                        work.tell(set.object, "SuccessfulCreate", message);
                    }
                }
            }
            volumes.push((volume, name));
        }
        Ok(volumes)
    }

    /// A pod with its number, its claims and its name among the others.
    fn new_pod(set: &Owner<'_>, revision: &Revision, number: u64, claims: &[(String, String)]) -> Value {
        let name = format!("{}-{number}", set.key.name);
        let mut template = revision.template();
        let labels = &mut template["metadata"]["labels"];
        labels[POD_NAME] = name.clone().into();
        labels[POD_INDEX] = number.to_string().into();
        labels[LABEL] = revision.name.clone().into();
        let spec = &mut template["spec"];
        spec["hostname"] = name.clone().into();
        if let Some(service) =
            set.object["spec"]["serviceName"].as_str().filter(|service| !service.is_empty())
        {
            spec["subdomain"] = service.into();
        }
        if !claims.is_empty() {
            let mut volumes = spec["volumes"].as_array().cloned().unwrap_or_default();
            volumes.retain(|volume| !claims.iter().any(|(name, _)| volume["name"] == name.as_str()));
            let claimed = claims.iter();
            volumes.extend(claimed.map(
                |(volume, claim)| json!({ "name": volume, "persistentVolumeClaim": { "claimName": claim } }),
            ));
            spec["volumes"] = volumes.into();
        }
        pod::from_template(&template, set, Name::Is(name))
    }

    /// Claims end with their pods, or with the set, where the user wants that; and not any more
    /// where he does not, or where a pod stays after all.
    async fn own_claims(&self, work: &Work, set: &Owner<'_>, picture: &Picture) -> Result<()> {
        let policy = &set.object["spec"]["persistentVolumeClaimRetentionPolicy"];
        let (with_set, with_pod) = (policy["whenDeleted"] == "Delete", policy["whenScaled"] == "Delete");
        for (number, pod) in &picture.pods {
            let surplus = !(picture.first..picture.end).contains(number);
            let owner = match (surplus && with_pod, with_set) {
                (true, _) => Some(("v1", "Pod", pod.name(), pod.uid())),
                (_, true) => Some(("apps/v1", "StatefulSet", set.key.name.as_str(), set.uid())),
                _ => None,
            };
            let owner = owner.map(|(api, kind, name, uid)| {
                json!({ "apiVersion": api, "kind": kind, "name": name, "uid": uid, "blockOwnerDeletion": true })
            });
            for template in set.object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
                let name = format!("{}-{}-{number}", object::text(template, "metadata.name"), set.key.name);
                let key = Key::new(&set.key.namespace, &name);
                let Some(claim) = self.claims.get(&key) else { continue };
                let claim = claim.value()?;
                let (of, in_set) = (pod.name().to_owned(), set.uid().to_owned());
                let wanted = owner.clone();
                let owners = move |claim: &Value| -> Vec<Value> {
                    let others = claim["metadata"]["ownerReferences"].as_array().into_iter().flatten();
                    let is_own = |owner: &&Value| {
                        owner["uid"] == in_set.as_str()
                            || owner["kind"] == "Pod" && owner["name"] == of.as_str()
                    };
                    others.filter(|owner| !is_own(owner)).cloned().chain(wanted.clone()).collect()
                };
                let known = claim["metadata"]["ownerReferences"].as_array();
                if known.map_or(&[][..], Vec::as_slice) != owners(&claim) {
                    let change = move |claim: &mut Value| {
                        claim["metadata"]["ownerReferences"] = owners(claim).into();
                        Ok(())
                    };
                    work.edit(&self.claims, &key, uid(&claim), change).await?;
                }
            }
        }
        Ok(())
    }

    async fn picture(&self, work: &Work, set: &Owner<'_>) -> Result<(Picture, Vec<Revision>)> {
        let (update, old) = history::current(work, &self.revisions, set).await?;
        let known = object::text(set.object, "status.currentRevision");
        let current = old.iter().find(|revision| revision.name == known).unwrap_or(&update).clone();
        let pods = Pod::all(&set.claim(work, &self.pods).await?)?;
        let pods = pods.into_iter().filter_map(|pod| Some((number(&set.key.name, &pod)?, pod))).collect();
        let spec = &set.object["spec"];
        let first = spec["ordinals"]["start"].as_u64().unwrap_or(0);
        let picture = Picture {
            pods,
            first,
            end: first.saturating_add(wanted(set.object) as u64),
            current,
            update,
            partition: first
                .saturating_add(spec["updateStrategy"]["rollingUpdate"]["partition"].as_u64().unwrap_or(0)),
            parallel: spec["podManagementPolicy"] == "Parallel",
            min_ready: min_ready(set.object),
            now: object::now(),
        };
        Ok((picture, old))
    }

    async fn follow(&self, work: &Work, set: &Owner<'_>, picture: &Picture, plan: &Plan) -> Result<()> {
        // Slow start, for the claims too: where pods are refused, few claims are made in vain.
        let (mut rest, mut batch) = (plan.make.as_slice(), 1);
        while !rest.is_empty() {
            let (numbers, later) = rest.split_at(rest.len().min(batch));
            let mut claims = Vec::new();
            for number in numbers {
                claims.push(self.claim_volumes(work, set, *number).await?);
            }
            create(work, &self.pods, set.object, numbers.len(), |index| {
                StatefulSets::new_pod(set, picture.revision(numbers[index]), numbers[index], &claims[index])
            })
            .await?;
            (rest, batch) = (later, batch * 2);
        }
        let victims: Vec<&Pod> = plan.end.iter().filter_map(|number| picture.pods.get(number)).collect();
        delete(work, &self.pods, set.object, &victims).await
    }
}

#[async_trait]
impl Controller for StatefulSets {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.sets, &self.pods]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        owner::due(&self.sets, kind, change)
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.sets.get(key) else { return Ok(None) };
        let set = stored.value()?;
        let owner = Owner::new(&self.sets, key, &set)?;
        if owner.is_deleting() {
            return Ok(None);
        }
        self.claims.cache.reaches(1).await?;
        let (picture, old) = self.picture(work, &owner).await?;
        let strategy = &set["spec"]["updateStrategy"];
        let most = &strategy["rollingUpdate"]["maxUnavailable"];
        let unavailable = amount::resolve(most, wanted(&set) as i64, true).unwrap_or(1).max(1);
        let plan = picture.plan(strategy["type"] != "OnDelete", unavailable as usize);
        self.own_claims(work, &owner, &picture).await?;
        let followed = self.follow(work, &owner, &picture, &plan).await;
        work.report(&self.sets, key, &set, picture.status(&set)).await?;
        followed?;
        let is_used = |revision: &Revision| {
            revision.name == picture.current.name
                || picture.pods.values().any(|pod| Picture::is_of(pod, revision))
        };
        history::forget(work, &self.revisions, &owner, &old, is_used).await?;
        let pods: Vec<Pod> = picture.pods.into_values().collect();
        Ok(pod::next_available(&pods, picture.min_ready, picture.now))
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(StatefulSets::new(&context.legacy.client)?);
    Ok(())
}
