//! Gives pods to nodes.
//!
//! * `wish`: what a pod wants; `state`: nodes and what is on them; `resources`: amounts.
//! * `choose`, `around`: which node it gets.
//! * `preempt`: who has to go where none has room.
//! * `pending`: who waits, and for how long.
//!
//! A choice is made in memory, and counts from then on; it is written down beside the next ones.
//!
//! Not here: volumes and devices, and what plugins of one's own would say.

mod around;
mod choose;
mod pending;
mod preempt;
mod resources;
mod state;
mod wish;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::selector::LabelSelector;
use skiff_apiserver::storage::Stored;
use skiff_kube::recovery::{recover, recover_sync};
use tokio::time::Instant;

use self::around::Reasons;
use self::choose::{Choice, Promised, choose};
use self::pending::Pending;
use self::preempt::Sacrifice;
use self::state::State;
use self::wish::Wish;
use crate::conditions;
use crate::controller::itself;
use crate::key::Key;
use crate::lister::Lister;
use crate::metrics;
use crate::work::{Tools, Work, exactly, uid};

const NAME: &str = "default-scheduler";
/// Choices that are written down at a time.
const WRITING: usize = 64;
/// Pause before everything is read anew.
const PAUSE: Duration = Duration::from_secs(1);

/// Schedules for as long as it is polled.
pub(crate) async fn run(tools: Tools) {
    loop {
        let Err(error) = recover(schedule(&tools)).await else { return };
        tracing::warn!(%error, "the scheduler has lost track; everything is read anew");
        tokio::time::sleep(PAUSE).await;
    }
}

struct Scheduler {
    pods: Lister,
    budgets: Lister,
    tools: Tools,
    state: State,
    pending: Pending,
    promised: Promised,
    /// The UIDs of the victims of each nominated pod.
    victims: HashMap<String, Vec<String>>,
    turn: usize,
}

/// What came of a choice that was to be written down.
enum Written {
    /// The pod is on its node.
    Bound,
    /// Its binding or its preemption has failed; how often it had before, where it is worth another try.
    Failed(Arc<Wish>, Option<u32>),
    /// Something else was told.
    Told,
}

type Writing = FuturesUnordered<BoxFuture<'static, Written>>;

/// Ends only with an error.
async fn schedule(tools: &Tools) -> Result<()> {
    let nodes = Lister::new(&tools.client, "", "nodes")?;
    let mut scheduler = Scheduler {
        pods: Lister::new(&tools.client, "", "pods")?,
        budgets: Lister::new(&tools.client, "policy", "poddisruptionbudgets")?,
        tools: tools.clone(),
        state: State::default(),
        pending: Pending::default(),
        promised: Promised::default(),
        victims: HashMap::new(),
        turn: 0,
    };
    scheduler.budgets.cache.reaches(1).await?;
    let (all, revision) = nodes.cache.objects("").await?;
    let mut node_changes = nodes.cache.follow(revision);
    for node in &all {
        scheduler.node_changed(node.name(), Some(node));
    }
    let (all, revision) = scheduler.pods.cache.objects("").await?;
    let mut pod_changes = scheduler.pods.cache.follow(revision);
    let mut writing = Writing::new();
    for pod in all {
        scheduler.pod_changed(&Change { revision, before: None, after: Some(pod) }, &writing);
    }
    loop {
        let now = Instant::now();
        scheduler.pending.wake(now);
        if writing.len() < WRITING
            && let Some((pod, failures)) = scheduler.pending.next()
            && let Err(error) = recover_sync(|| scheduler.decide(pod.clone(), failures, &writing))
        {
            tracing::error!(pod = %pod.key, %error, "a pod cannot be scheduled");
            scheduler.failed(pod, Some(failures));
        }
        scheduler.pending.tell();
        let goes_on = writing.len() < WRITING && !scheduler.pending.is_idle();
        let wakes = scheduler.pending.wakes();
        tokio::select! {
            followed = pod_changes.next() => {
                for change in followed?.changes {
                    scheduler.pod_changed(&change, &writing);
                }
            }
            followed = node_changes.next() => {
                for change in followed?.changes {
                    let name = change.after.as_ref().or(change.before.as_ref()).map_or("", |node| node.name());
                    scheduler.node_changed(name, change.after.as_ref());
                }
            }
            Some(written) = writing.next(), if !writing.is_empty() => {
                if let Written::Failed(pod, failures) = written {
                    scheduler.failed(pod, failures);
                }
            }
            () = tokio::task::yield_now(), if goes_on => {}
            () = tokio::time::sleep_until(wakes.unwrap_or(now)), if wakes.is_some() && !goes_on => {}
        }
    }
}

impl Scheduler {
    fn node_changed(&mut self, name: &str, node: Option<&Arc<Stored>>) {
        match recover_sync(|| self.state.set_node(name, node)) {
            Ok(true) => self.pending.hope(|_| true),
            // A pod that was nominated to a deleted node must preempt on another.
            Ok(false) if node.is_none() => {
                self.pending.hope(|pod| self.promised.get(&pod.uid).is_some_and(|(node, _)| node == name));
            }
            Ok(false) => {}
            Err(error) => tracing::error!(node = name, %error, "the scheduler skips a change of a node"),
        }
    }

    fn pod_changed(&mut self, change: &Change, writing: &Writing) {
        if let Err(error) = recover_sync(|| self.take(change, writing)) {
            tracing::error!(pod = ?itself(change), %error, "the scheduler skips a change of a pod");
        }
    }

    /// Frees what was held for a pod, which tries again after its back-off if `failures` says so.
    fn failed(&mut self, pod: Arc<Wish>, failures: Option<u32>) {
        // It may have been bound meanwhile, by a binding that only seemed to fail or by somebody else.
        let current = self.pods.get(&pod.key).filter(|now| now.value().is_ok_and(|now| uid(&now) == pod.uid));
        if current.as_ref().is_some_and(|now| !self.pods.field(now, "spec.nodeName").is_empty()) {
            return;
        }
        self.gone(&pod.uid);
        if let Some(failures) = failures.filter(|_| current.is_some()) {
            self.pending.rest(pod.clone(), failures, false, Instant::now());
            self.pending.hope(|other| other.uid == pod.uid);
        }
    }

    /// Ends a pod's nomination; answers whether it had one.
    fn withdraw(&mut self, uid: &str) -> bool {
        self.victims.remove(uid);
        self.promised.remove(uid).is_some()
    }

    /// Whether a nominated pod only waits for its victims to terminate. Upstream: `PodEligibleToPreemptOthers`.
    fn awaits_victims(&self, uid: &str, candidates: &[String]) -> bool {
        self.promised.get(uid).is_some_and(|(node, _)| candidates.contains(node))
            && self.victims.get(uid).into_iter().flatten().any(|victim| self.state.is_placed(victim))
    }

    /// Takes over a change of a pod.
    fn take(&mut self, change: &Change, writing: &Writing) -> Result<()> {
        let Some(stored) = &change.after else {
            if let Some(before) = &change.before {
                self.gone(uid(&before.value()?));
            }
            return Ok(());
        };
        // One that cannot be read must not stop all others.
        let pod = match Wish::read(stored) {
            Ok(pod) => Arc::new(pod),
            Err(error) => {
                tracing::warn!(pod = %Key::of(stored), %error, "a pod cannot be scheduled");
                return Ok(());
            }
        };
        let is_over = matches!(self.pods.field(stored, "status.phase"), "Succeeded" | "Failed");
        if is_over
            || pod.scheduler() != NAME && pod.node().is_empty()
            || stored.is_deleting() && pod.node().is_empty()
        {
            self.gone(&pod.uid);
        } else if !pod.node().is_empty() {
            self.pending.remove(&pod.uid);
            self.withdraw(&pod.uid);
            let node = pod.node().to_owned();
            self.state.place(pod, &node);
            // It may be one that others want to be near to.
            self.pending.hope(|other| !other.near.is_empty());
        } else if pod.is_gated() {
            self.pending.remove(&pod.uid);
            let message = "Scheduling is blocked due to non-empty scheduling gates";
            self.tell(&pod, stored.clone(), "SchedulingGated", message.to_owned(), None, writing);
        } else if !(self.state.is_placed(&pod.uid) || self.pending.contains(&pod.uid) && is_same(change)) {
            self.pending.add(pod);
        }
        Ok(())
    }

    fn gone(&mut self, uid: &str) {
        self.pending.remove(uid);
        let promised = self.withdraw(uid);
        if self.state.remove(uid) || promised {
            self.pending.hope(|_| true);
        }
    }

    /// Finds a node for a pod, or says why there is none.
    fn decide(&mut self, pod: Arc<Wish>, failures: u32, writing: &Writing) -> Result<()> {
        let began = Instant::now();
        let choice = choose(&pod, &self.state, &self.promised, &mut self.turn);
        metrics::chosen(matches!(choice, Choice::Node(_)), began.elapsed());
        let (reasons, soft) = match choice {
            Choice::Node(node) => {
                self.state.place(pod.clone(), &node);
                let failed = Written::Failed(pod.clone(), Some(failures));
                push(writing, self.bind(pod, node, failures), failed);
                return Ok(());
            }
            Choice::None(reasons, soft) => (reasons, soft),
        };
        let Some(stored) = self.pods.get(&pod.key) else { return Ok(()) };
        let mut sacrifice = None;
        if !self.awaits_victims(&pod.uid, &soft) {
            if self.withdraw(&pod.uid) {
                self.pending.hope(|_| true);
            }
            sacrifice =
                preempt::find(&pod, &self.state, &self.promised, &soft, &|victim| self.is_protected(victim));
        }
        let message = explain(self.state.real().count(), &reasons, soft.len(), sacrifice.is_some());
        if let Some(sacrifice) = sacrifice {
            self.promised.insert(pod.uid.clone(), (sacrifice.node.clone(), pod.clone()));
            self.victims
                .insert(pod.uid.clone(), sacrifice.victims.iter().map(|one| one.uid.clone()).collect());
            let failed = Written::Failed(pod.clone(), Some(failures));
            push(writing, self.displace(pod.clone(), sacrifice, failures), failed);
        }
        let node = self.promised.get(&pod.uid).map(|(node, _)| node.clone());
        self.tell(&pod, stored, "Unschedulable", message, node, writing);
        let promised = self.promised.contains_key(&pod.uid);
        self.pending.rest(pod, failures, promised, Instant::now());
        Ok(())
    }

    /// Whether a budget allows no eviction of a pod now.
    fn is_protected(&self, pod: &Wish) -> bool {
        self.budgets.within(&pod.key.namespace).iter().any(|budget| {
            let Ok(budget) = budget.value() else { return false };
            let selector =
                budget["spec"].get("selector").and_then(|selector| LabelSelector::from_object(selector).ok());
            let selects = selector.is_some_and(|s| s.matches(|key| pod.labels.get(key).map(String::as_str)));
            selects && budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0) <= 0
        })
    }

    /// Writes down where a pod is.
    fn bind(&self, pod: Arc<Wish>, node: String, failures: u32) -> impl Future<Output = Written> + use<> {
        let (tools, target) = (self.tools.clone(), self.pods.target(&pod.key));
        let stored = self.pods.get(&pod.key);
        async move {
            match tools.client.bind(&target, &pod.uid, &node).await {
                Ok(()) => {
                    if let Some(object) = stored.and_then(|stored| stored.value().ok()) {
                        let message = format!("Successfully assigned {} to {node}", pod.key);
                        Work::new(&tools, NAME).tell(&object, "Scheduled", message);
                    }
                    Written::Bound
                }
                Err(error) => {
                    tracing::debug!(pod = %pod.key, %error, "a pod could not be given to its node");
                    Written::Failed(pod, (!matches!(error.code(), 404 | 409)).then_some(failures))
                }
            }
        }
    }

    /// Ends those who have to go.
    fn displace(
        &self,
        pod: Arc<Wish>,
        sacrifice: Sacrifice,
        failures: u32,
    ) -> impl Future<Output = Written> + use<> {
        let (tools, pods, by) = (self.tools.clone(), self.pods.clone(), pod.uid.clone());
        async move {
            let work = Work::new(&tools, NAME);
            for victim in &sacrifice.victims {
                let Some(object) = pods.get(&victim.key).and_then(|stored| stored.value().ok()) else {
                    continue;
                };
                let mut status = object["status"].clone();
                let message = format!("{NAME}: preempting to accommodate a higher priority pod");
                conditions::set(&mut status, "DisruptionTarget", "True", "PreemptionByScheduler", &message);
                if let Err(error) = work.report(&pods, &victim.key, &object, status).await {
                    tracing::debug!(pod = %victim.key, %error, "a victim was not told of its preemption");
                }
                if let Err(error) = work.delete(&pods, &victim.key, exactly(&victim.uid)).await {
                    tracing::warn!(pod = %victim.key, %error, "a pod that has to make room could not be ended");
                    return Written::Failed(pod, Some(failures));
                }
                work.tell(&object, "Preempted", format!("Preempted by pod {by} on node {}", sacrifice.node));
            }
            Written::Told
        }
    }

    /// Says in the pod's status, and in an event, why it is on no node.
    fn tell(
        &self,
        pod: &Arc<Wish>,
        stored: Arc<Stored>,
        reason: &'static str,
        message: String,
        node: Option<String>,
        writing: &Writing,
    ) {
        let (tools, pods, pod) = (self.tools.clone(), self.pods.clone(), pod.clone());
        let told = async move {
            let Ok(object) = stored.value() else { return Written::Told };
            let mut status = object["status"].clone();
            conditions::set(&mut status, "PodScheduled", "False", reason, &message);
            if let Some(node) = node {
                status["nominatedNodeName"] = node.into();
            } else if let Some(fields) = status.as_object_mut().filter(|_| reason == "Unschedulable") {
                fields.shift_remove("nominatedNodeName");
            }
            if status == object["status"] {
                return Written::Told;
            }
            let work = Work::new(&tools, NAME);
            if reason == "Unschedulable" {
                work.warn(&object, "FailedScheduling", message);
            }
            if let Err(error) = work.report(&pods, &pod.key, &object, status).await {
                tracing::debug!(pod = %pod.key, %error, "a pod was not told why it waits");
            }
            Written::Told
        };
        push(writing, told, Written::Told);
    }
}

/// Starts a write, which comes to `panicked` if it panics.
fn push(writing: &Writing, write: impl Future<Output = Written> + Send + 'static, panicked: Written) {
    writing.push(
        recover::<_, skiff_apiserver::error::Error>(write.map(Ok))
            .map(move |written| written.unwrap_or(panicked))
            .boxed(),
    );
}

/// Whether only the status of a pod has changed, or what others note about it.
fn is_same(change: &Change) -> bool {
    let wishes = |stored: &Arc<Stored>| {
        let pod = stored.value().unwrap_or_default();
        (pod["spec"].clone(), pod["metadata"]["labels"].clone(), pod["metadata"]["uid"].clone())
    };
    match (&change.before, &change.after) {
        (Some(before), Some(after)) => wishes(before) == wishes(after),
        _ => false,
    }
}

/// Why no node could take a pod, in upstream's words.
fn explain(nodes: usize, reasons: &Reasons, soft: usize, displaced: bool) -> String {
    if nodes == 0 {
        return "no nodes available to schedule pods".to_owned();
    }
    let told: Vec<String> = reasons.iter().map(|(why, count)| format!("{count} {why}")).collect();
    let message = format!("0/{nodes} nodes are available: {}.", told.join(", "));
    if displaced {
        return message;
    }
    let (hard, soft) = (nodes.saturating_sub(soft), soft);
    let mut parts = Vec::new();
    if soft > 0 {
        parts.push(format!("{soft} No preemption victims found for incoming pod"));
    }
    if hard > 0 {
        parts.push(format!("{hard} Preemption is not helpful for scheduling"));
    }
    format!("{message} preemption: 0/{nodes} nodes are available: {}.", parts.join(", "))
}

#[cfg(test)]
mod tests {
    use std::time::Instant as Clock;

    use serde_json::{Value, json};
    use skiff_apiserver::resource::Registry;

    use super::*;

    fn stored(plural: &str, object: Value) -> Arc<Stored> {
        let registry = Registry::builtin();
        Arc::new(Stored::new(registry.get("", "v1", plural).unwrap(), object, 1).unwrap())
    }

    fn node(state: &mut State, name: &str, zone: &str, spec: Value) {
        let labels = json!({ "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone });
        let has = json!({ "cpu": "4", "memory": "8Gi", "pods": "20" });
        let node = json!({ "metadata": { "name": name, "labels": labels }, "spec": spec, "status": { "allocatable": has } });
        state.set_node(name, Some(&stored("nodes", node))).unwrap();
    }

    fn pod(name: &str, cpu: &str, spec: Value) -> Arc<Wish> {
        let mut object = json!({
            "metadata": { "name": name, "namespace": "a", "uid": name, "labels": { "app": "x" } },
            "spec": { "containers": [{ "resources": { "requests": { "cpu": cpu } } }] },
        });
        for (field, value) in spec.as_object().into_iter().flatten() {
            object["spec"][field] = value.clone();
        }
        Arc::new(Wish::read(&stored("pods", object)).unwrap())
    }

    fn placed(state: &mut State, pod: &Arc<Wish>) -> Result<String, Reasons> {
        match choose(pod, state, &Promised::default(), &mut 0) {
            Choice::Node(node) => {
                state.place(pod.clone(), &node);
                Ok(node)
            }
            Choice::None(reasons, _) => Err(reasons),
        }
    }

    fn cluster() -> State {
        let mut state = State::default();
        for (name, zone) in [("a1", "a"), ("a2", "a"), ("b1", "b")] {
            node(&mut state, name, zone, json!({}));
        }
        state
    }

    #[test]
    fn a_pod_goes_where_there_is_room_and_says_why_there_is_none() {
        let mut state = cluster();
        let nodes: std::collections::BTreeSet<String> =
            (0..3).map(|n| placed(&mut state, &pod(&format!("p{n}"), "3", json!({}))).unwrap()).collect();
        assert_eq!(nodes.len(), 3, "each has room for one");
        let reasons = placed(&mut state, &pod("more", "2", json!({}))).unwrap_err();
        let message = "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: 3 No \
                       preemption victims found for incoming pod.";
        assert_eq!(explain(3, &reasons, 3, false), message);
        state.remove("p1");
        assert!(placed(&mut state, &pod("more", "2", json!({}))).is_ok());
    }

    #[test]
    fn taints_names_and_closed_nodes_are_respected() {
        let mut state = State::default();
        node(&mut state, "closed", "a", json!({ "unschedulable": true }));
        node(
            &mut state,
            "tainted",
            "a",
            json!({ "taints": [{ "key": "k", "value": "v", "effect": "NoSchedule" }] }),
        );
        let reasons = placed(&mut state, &pod("p", "1", json!({}))).unwrap_err();
        let told: Vec<&String> = reasons.keys().collect();
        assert_eq!(told, ["node(s) had untolerated taint {k: v}", "node(s) were unschedulable"]);
        let bears = json!({ "tolerations": [{ "key": "k", "operator": "Exists" }] });
        assert_eq!(placed(&mut state, &pod("q", "1", bears)).unwrap(), "tainted");
    }

    #[test]
    fn pods_are_near_to_some_and_apart_from_others() {
        let mut state = cluster();
        let term = |topology: &str| json!({ "topologyKey": topology, "labelSelector": { "matchLabels": { "app": "x" } } });
        let apart = json!({ "affinity": { "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [term("topology.kubernetes.io/zone")] } } });
        let (one, two) = (pod("1", "1", apart.clone()), pod("2", "1", apart.clone()));
        let zones = [placed(&mut state, &one).unwrap(), placed(&mut state, &two).unwrap()]
            .map(|name| name[..1].to_owned());
        assert_ne!(zones[0], zones[1]);
        assert!(
            placed(&mut state, &pod("3", "1", apart))
                .unwrap_err()
                .keys()
                .any(|why| why.contains("anti-affinity"))
        );
        // Those that are there do not want this one, though it says nothing itself.
        assert!(
            placed(&mut state, &pod("4", "1", json!({})))
                .unwrap_err()
                .keys()
                .any(|why| why.contains("existing pods"))
        );

        let mut state = cluster();
        let near = json!({ "affinity": { "podAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [term("kubernetes.io/hostname")] } } });
        let first = placed(&mut state, &pod("1", "1", near.clone())).unwrap();
        assert_eq!(placed(&mut state, &pod("2", "1", near)).unwrap(), first);
    }

    #[test]
    fn pods_are_spread() {
        let mut state = cluster();
        let even = json!({ "topologySpreadConstraints": [{
            "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": { "matchLabels": { "app": "x" } } }] });
        let zones: Vec<String> = (0..6)
            .map(|n| placed(&mut state, &pod(&n.to_string(), "100m", even.clone())).unwrap()[..1].to_owned())
            .collect();
        assert_eq!(zones.iter().filter(|zone| *zone == "a").count(), 3, "{zones:?}");
    }

    #[test]
    fn the_least_important_go_first() {
        let mut state = State::default();
        node(&mut state, "n1", "a", json!({}));
        node(&mut state, "n2", "a", json!({}));
        for (name, on, cpu, priority) in
            [("low", "n1", "1", 1), ("mid", "n1", "3", 5), ("high", "n2", "4", 9)]
        {
            state.place(pod(name, cpu, json!({ "priority": priority })), on);
        }
        let find = |cpu: &str, priority: i64, protected: &'static str| {
            let pod = pod("new", cpu, json!({ "priority": priority }));
            let both = ["n1".to_owned(), "n2".to_owned()];
            let found =
                preempt::find(&pod, &state, &Promised::default(), &both, &|victim| victim.uid == protected)?;
            let mut victims: Vec<String> = found.victims.iter().map(|victim| victim.uid.clone()).collect();
            victims.sort();
            Some((found.node, victims.join(",")))
        };
        let expected = |node: &str, victims: &str| Some((node.to_owned(), victims.to_owned()));
        assert_eq!(find("1", 7, ""), expected("n1", "low"));
        assert_eq!(find("3", 7, ""), expected("n1", "mid"));
        assert_eq!(find("4", 10, ""), expected("n1", "low,mid"));
        assert_eq!(find("4", 10, "low"), expected("n2", "high"), "who is protected is spared");
        assert_eq!(find("1", 1, ""), None, "nobody goes for an equal");
    }

    /// Not how fast, but that it does not grow with what has nothing to do with it.
    #[test]
    fn many_pods_find_nodes_in_a_large_cluster() {
        let mut state = State::default();
        (0..1000).for_each(|n| node(&mut state, &format!("n{n}"), &format!("z{}", n % 3), json!({})));
        let begun = Clock::now();
        let mut turn = 0;
        for n in 0..1000 {
            let pod = pod(&n.to_string(), "100m", json!({}));
            let Choice::Node(node) = choose(&pod, &state, &Promised::default(), &mut turn) else {
                panic!("no node")
            };
            state.place(pod, &node);
        }
        println!("1000 pods on 1000 nodes: {:?}", begun.elapsed());
        assert_eq!(state.real().map(|node| node.pods.len()).sum::<usize>(), 1000);
    }
}
