//! Daemon sets: a pod on every node that fits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::storage::Stored;

use crate::amount;
use crate::backoff::Backoff;
use crate::controller::Controller;
use crate::history::{self, LABEL};
use crate::key::Key;
use crate::lister::Lister;
use crate::owner::{self, Owner};
use crate::placement::{Effect, NodeAffinity, Taint, Toleration, first_untolerated};
use crate::pod::{self, Name, Pod};
use crate::replicas::{counted, create, delete, min_ready};
use crate::work::Work;

/// What pods of daemons bear wherever they are: they must run where others must not.
const BORNE: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
const NO_NETWORK: &str = "node.kubernetes.io/network-unavailable";
/// Pods that are made or deleted in one go.
const BURST: usize = 250;

/// Looks after all daemon sets.
pub(crate) struct DaemonSets {
    sets: Lister,
    pods: Lister,
    nodes: Lister,
    revisions: Lister,
    /// Pods that failed, by their set and node.
    failures: Mutex<Backoff<(String, String)>>,
}

/// What a set's template says about nodes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Wishes {
    node_name: Option<String>,
    node_selector: Option<BTreeMap<String, String>>,
    affinity: Option<Affinity>,
    tolerations: Option<Vec<Toleration>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Affinity {
    node_affinity: Option<NodeAffinity>,
}

/// Whether a set's pods may come to a node, and whether those that are there may stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    comes: bool,
    stays: bool,
}

/// The template, with what all pods of daemons bear.
fn template(set: &Value) -> Value {
    let mut template = set["spec"]["template"].clone();
    let spec = &mut template["spec"];
    let network = (object::flag(spec, "hostNetwork")).then_some((NO_NETWORK, "NoSchedule"));
    let borne = BORNE.into_iter().chain(network);
    let borne = borne.map(|(key, effect)| json!({ "key": key, "operator": "Exists", "effect": effect }));
    match spec["tolerations"].as_array_mut() {
        Some(tolerations) => tolerations.extend(borne),
        None => spec["tolerations"] = borne.collect(),
    }
    template
}

impl Wishes {
    fn place(&self, node: &Stored) -> Place {
        let nowhere = Place { comes: false, stays: false };
        let name = node.name();
        if self.node_name.as_deref().is_some_and(|wanted| !wanted.is_empty() && wanted != name) {
            return nowhere;
        }
        let affinity = self.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let none = NodeAffinity::default();
        let label = |key: &str| node.label(key).map(str::to_owned);
        if !affinity.unwrap_or(&none).allows(self.node_selector.as_ref(), name, &label) {
            return nowhere;
        }
        let taints = node.value().ok().map(|node| node["spec"]["taints"].clone());
        let taints: Vec<Taint> =
            taints.and_then(|taints| serde_json::from_value(taints).ok()).unwrap_or_default();
        let tolerations = self.tolerations.as_deref().unwrap_or_default();
        let bears = |effects: &[Effect]| first_untolerated(&taints, tolerations, effects).is_none();
        let stays = bears(&[Effect::NoExecute]);
        Place { comes: stays && bears(&[Effect::NoSchedule]), stays }
    }
}

/// Gives a pod to one node, by a wish that the scheduler follows.
fn on_node(template: &Value, node: &str) -> Value {
    let mut template = template.clone();
    let only = json!([{ "key": "metadata.name", "operator": "In", "values": [node] }]);
    let affinity =
        &mut template["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    match affinity["nodeSelectorTerms"].as_array_mut() {
        Some(terms) => terms.iter_mut().for_each(|term| term["matchFields"] = only.clone()),
        None => *affinity = json!({ "nodeSelectorTerms": [{ "matchFields": only }] }),
    }
    template
}

/// The node that a pod is on, or is meant for.
fn node_of(pod: &Pod) -> String {
    if !pod.node().is_empty() {
        return pod.node().to_owned();
    }
    let wish = pod.stored.value().ok().and_then(|pod| {
        let path = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchFields/0/values/0";
        pod.pointer(path)?.as_str().map(str::to_owned)
    });
    wish.unwrap_or_default()
}

/// What is there, and what should be.
struct Picture {
    nodes: Vec<(Arc<Stored>, Place)>,
    pods: HashMap<String, Vec<Pod>>,
    min_ready: i64,
    now: i64,
    hash: String,
}

impl Picture {
    fn on(&self, node: &str) -> &[Pod] {
        self.pods.get(node).map_or(&[], Vec::as_slice)
    }

    fn all(&self) -> Vec<Pod> {
        self.pods.values().flatten().cloned().collect()
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pod.is_active() && pod.is_available(self.min_ready, self.now)
    }

    fn is_new(&self, pod: &Pod) -> bool {
        pod.stored.label(LABEL) == Some(&self.hash)
    }

    /// Nodes that want a pod, and pods that must go: those that have failed, that are on nodes
    /// where they must not be, or are one too many.
    fn repairs(&self, surge: bool) -> (Vec<String>, Vec<&Pod>) {
        let (mut missing, mut victims) = (Vec::new(), Vec::new());
        for (node, place) in &self.nodes {
            let here = self.on(node.name());
            let mut active: Vec<&Pod> = here.iter().filter(|pod| pod.is_active()).collect();
            victims.extend(here.iter().filter(|pod| pod.is_over() && !pod.is_deleting()));
            if !place.stays {
                victims.extend(active);
            } else if active.is_empty() {
                if place.comes && here.is_empty() {
                    missing.push(node.name().to_owned());
                }
            } else {
                // The oldest stays; with a surge there is one of each template for a while.
                active.sort_by_key(|pod| (pod.created(), pod.uid().to_owned()));
                let (new, old): (Vec<_>, Vec<_>) =
                    active.into_iter().partition(|pod| surge && self.is_new(pod));
                victims.extend(new.into_iter().skip(1).chain(old.into_iter().skip(1)));
            }
        }
        let known = |node: &String| self.nodes.iter().any(|(other, _)| other.name() == node);
        let lost = self.pods.iter().filter(|(node, _)| !known(node)).flat_map(|(_, pods)| pods);
        victims.extend(lost.filter(|pod| pod.is_active()));
        (missing, victims)
    }

    /// The next pods of an old template that may go, and nodes where a new one comes before.
    fn roll(&self, unavailable: i64, surge: i64) -> (Vec<String>, Vec<&Pod>) {
        let (mut missing, mut victims) = (Vec::new(), Vec::new());
        let (mut extra, mut down) = (0, 0);
        let mut candidates = Vec::new();
        for (node, _) in self.nodes.iter().filter(|(_, place)| place.comes) {
            let active = self.on(node.name()).iter().filter(|pod| pod.is_active());
            let (new, old): (Vec<&Pod>, Vec<&Pod>) = active.partition(|pod| self.is_new(pod));
            let serves = new.iter().chain(&old).any(|pod| self.is_available(pod));
            down += i64::from(!serves);
            match (new.first(), old.first()) {
                (Some(new), Some(old)) if self.is_available(new) || !self.is_available(old) => {
                    victims.push(*old)
                }
                (Some(_), Some(_)) => extra += 1,
                // Nobody misses one that does not serve.
                (None, Some(old)) if !self.is_available(old) => victims.push(*old),
                (None, Some(old)) => candidates.push((node.name().to_owned(), *old)),
                _ => {}
            }
        }
        if surge > 0 {
            let room = usize::try_from(surge - extra).unwrap_or(0);
            missing.extend(candidates.into_iter().take(room).map(|(node, _)| node));
        } else {
            let room = usize::try_from(unavailable - down).unwrap_or(0);
            victims.extend(candidates.into_iter().take(room).map(|(_, pod)| pod));
        }
        (missing, victims)
    }

    fn status(&self, set: &Value) -> Value {
        let mut status = json!({ "observedGeneration": set["metadata"]["generation"] });
        let (mut scheduled, mut misplaced, mut wanted) = (0, 0, 0);
        let (mut ready, mut updated, mut available) = (0, 0, 0);
        for (node, place) in &self.nodes {
            let here: Vec<&Pod> = self.on(node.name()).iter().filter(|pod| pod.is_active()).collect();
            if !place.comes {
                misplaced += i64::from(!here.is_empty());
                continue;
            }
            wanted += 1;
            scheduled += i64::from(!here.is_empty());
            ready += i64::from(here.iter().any(|pod| pod.is_ready()));
            available += i64::from(here.iter().any(|pod| self.is_available(pod)));
            updated += i64::from(here.iter().any(|pod| self.is_new(pod)));
        }
        status["updatedNumberScheduled"] = updated.into();
        status["numberAvailable"] = available.into();
        status["numberUnavailable"] = (wanted - available).into();
        let mut status = counted(status);
        status["currentNumberScheduled"] = scheduled.into();
        status["numberMisscheduled"] = misplaced.into();
        status["desiredNumberScheduled"] = wanted.into();
        status["numberReady"] = ready.into();
        status
    }
}

impl DaemonSets {
    pub(crate) fn new(client: &Client) -> Result<DaemonSets> {
        Ok(DaemonSets {
            sets: Lister::new(client, "apps", "daemonsets")?,
            pods: Lister::new(client, "", "pods")?,
            nodes: Lister::new(client, "", "nodes")?,
            revisions: Lister::new(client, "apps", "controllerrevisions")?,
            failures: Mutex::default(),
        })
    }

    async fn picture(&self, work: &Work, set: &Owner<'_>, template: &Value, hash: &str) -> Result<Picture> {
        let wishes: Wishes = serde_json::from_value(template["spec"].clone()).unwrap_or_default();
        let (nodes, _) = self.nodes.cache.objects("").await?;
        let mut pods: HashMap<String, Vec<Pod>> = HashMap::new();
        for pod in Pod::all(&set.claim(work, &self.pods).await?)? {
            pods.entry(node_of(&pod)).or_default().push(pod);
        }
        let nodes = nodes.into_iter().map(|node| {
            let place = wishes.place(&node);
            (node, place)
        });
        Ok(Picture {
            nodes: nodes.collect(),
            pods,
            min_ready: min_ready(set.object),
            now: object::now(),
            hash: hash.to_owned(),
        })
    }

    async fn change(
        &self,
        work: &Work,
        set: &Owner<'_>,
        template: &Value,
        hash: &str,
        (mut missing, mut victims): (Vec<String>, Vec<&Pod>),
    ) -> Result<()> {
        victims.truncate(BURST);
        missing.truncate(BURST);
        for pod in victims.iter().filter(|pod| pod.phase() == "Failed") {
            let message =
                format!("Found failed daemon pod {} on node {}, will try to kill it", pod.key(), pod.node());
            work.warn(set.object, "FailedDaemonPod", message);
        }
        delete(work, &self.pods, set.object, &victims).await?;
        let mut template = template.clone();
        template["metadata"]["labels"][LABEL] = hash.into();
        create(work, &self.pods, set.object, missing.len(), |index| {
            let template = on_node(&template, &missing[index]);
            pod::from_template(&template, set, Name::Begins(format!("{}-", set.key.name)))
        })
        .await
    }
}

#[async_trait]
impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.sets, &self.pods, &self.nodes]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind != self.nodes.kind() {
            return owner::due(&self.sets, kind, change);
        }
        // Nodes tell every few seconds that they are there: that changes nothing here.
        let facts = |node: &Arc<Stored>| {
            let node = node.value().unwrap_or_default();
            (node["spec"].clone(), node["metadata"]["labels"].clone())
        };
        match (&change.before, &change.after) {
            (Some(before), Some(after)) if facts(before) == facts(after) => Vec::new(),
            _ => self.sets.known().iter().map(|set| Key::of(set)).collect(),
        }
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.sets.get(key) else { return Ok(None) };
        let set = stored.value()?;
        let owner = Owner::new(&self.sets, key, &set)?;
        if owner.is_deleting() {
            return Ok(None);
        }
        let (revision, old) = history::current(work, &self.revisions, &owner).await?;
        let (template, hash) = (template(&set), revision.hash());
        let picture = self.picture(work, &owner, &template, hash).await?;
        let strategy = &set["spec"]["updateStrategy"];
        let wanted = picture.nodes.iter().filter(|(_, place)| place.comes).count() as i64;
        let part = |name: &str| amount::resolve(&strategy["rollingUpdate"][name], wanted, true).unwrap_or(0);
        let surge = part("maxSurge");
        let mut changes = picture.repairs(surge > 0);
        if changes.0.is_empty() && changes.1.is_empty() && strategy["type"] != "OnDelete" {
            let unavailable = if surge == 0 { part("maxUnavailable").max(1) } else { 0 };
            changes = picture.roll(unavailable, surge);
        }
        let mut next = pod::next_available(&picture.all(), picture.min_ready, picture.now);
        // One that fails on a node again and again is replaced less and less often.
        changes.1.retain(|pod| {
            let failed = (owner.uid().to_owned(), pod.node().to_owned());
            let wait = match pod.phase() {
                "Failed" => self.failures.lock().retry(failed, picture.now).err(),
                _ => None,
            };
            next = next.into_iter().chain(wait.map(|wait| Duration::from_secs(wait.unsigned_abs()))).min();
            wait.is_none()
        });
        let changed = self.change(work, &owner, &template, hash, changes).await;
        work.report(&self.sets, key, &set, picture.status(&set)).await?;
        changed?;
        let pods = picture.all();
        let is_used = |revision: &history::Revision| {
            pods.iter().any(|pod| pod.stored.label(LABEL) == Some(revision.hash()))
        };
        history::forget(work, &self.revisions, &owner, &old, is_used).await?;
        Ok(next)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(DaemonSets::new(&context.legacy.client)?);
    Ok(())
}
