//! One run: a workload is created in one round, and changed in another. Each round begins with faults, and must end in a
//! cluster that is quiet and as the spec says.
//!
//! Everything outside the controllers is a step on one agenda, and they run until they are idle after each.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_controllers::{Component, Manager};
use skiff_kube::leaderelection::LeaderElectionConfig;
use skiff_kube::{Error, Method, Request, Written};
use skiff_test_support::Rng;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout_at};

use super::api::{Api, refusal};
use super::kubelet::{self, Transition};
use super::loopback::{Reply, Server};
use super::record::{Change, Kind, Record};
use super::workloads::{self, Action, Facts, Promise, Verdict, Workload, require};

/// For so long after the start of a round, requests fail and caches lag.
const FAULTY: Duration = Duration::from_secs(60);
/// Longer than the longest back-off of a controller.
const QUIET: Duration = Duration::from_secs(330);
const MAX_ROUND: Duration = Duration::from_secs(3600);
const MAX_REQUESTS_PER_ROUND: usize = 1000;
const MAX_LATENCY_MS: u64 = 500;
const MAX_WEBHOOK_MS: u64 = 5000;
const MAX_LAG_MS: u64 = 2000;
/// The longest that most pods take to start, to do a Job's work, or to stop.
const MAX_POD_MS: u64 = 2000;
/// Some pods are unready for longer, or their readiness would make up for a deletion that came too early.
const MAX_UNREADY_MS: u64 = 20_000;

pub(super) struct Outcome {
    pub(super) verdict: Verdict,
    pub(super) trace: String,
}

pub(super) fn run(kind: Kind, seed: u64, bug: Option<&str>) -> Outcome {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    // With this interval, a yield returns only when no task can run.
    runtime.enable_time().start_paused(true).event_interval(u32::MAX);
    runtime.build().unwrap().block_on(async {
        let mut world = World::new(kind, seed);
        Outcome { verdict: world.play(bug).await, trace: world.trace }
    })
}

enum Step {
    Serve(Request, Reply),
    Respond(Result<Written, Error>, Reply),
    Show(Change),
    NotifyWatchers(Kind),
    WakeWaiters(Kind),
    /// With the pod's UID.
    Kubelet(String, Transition),
    User(Action),
    KillLeader,
    ElectLeader,
}

/// Each is absent from some rounds, so that none hides what another would find.
#[derive(Debug, Default)]
struct Faults {
    refused_percent: u64,
    lost_percent: u64,
    latency_ms: u64,
    /// The requests that wait for a slow webhook.
    slow_method: Option<Method>,
    lag_ms: [u64; Kind::ALL.len()],
}

impl Faults {
    fn draw(rng: &mut Rng) -> Faults {
        Faults {
            refused_percent: *rng.pick(&[0, 10, 30]),
            lost_percent: *rng.pick(&[0, 0, 10, 25]),
            latency_ms: *rng.pick(&[5, 100, MAX_LATENCY_MS]),
            slow_method: rng.pick(&[None, Some(Method::POST), Some(Method::DELETE)]).clone(),
            lag_ms: Kind::ALL.map(|_| *rng.pick(&[0, 200, MAX_LAG_MS])),
        }
    }
}

struct World {
    rng: Rng,
    facts: Facts,
    workload: Box<dyn Workload>,
    server: Arc<Server>,
    requests: mpsc::UnboundedReceiver<(Request, Reply)>,
    leader: JoinSet<()>,
    /// By time, then in the order in which they were scheduled.
    agenda: BTreeMap<(Instant, usize), Step>,
    scheduled: usize,
    /// When each cache shows its last change.
    caught_up: [Instant; Kind::ALL.len()],
    faults: Faults,
    trace: String,
}

impl World {
    fn new(kind: Kind, seed: u64) -> World {
        let (sender, requests) = mpsc::unbounded_channel();
        World {
            rng: Rng::new(seed),
            facts: Facts::new(kind, Api::new()),
            workload: workloads::of(kind),
            server: Arc::new(Server::new(sender)),
            requests,
            leader: JoinSet::new(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            caught_up: Kind::ALL.map(|_| Instant::now()),
            faults: Faults::default(),
            trace: String::new(),
        }
    }

    async fn play(&mut self, bug: Option<&str>) -> Verdict {
        for _ in 0..self.workload.nodes(&mut self.rng) {
            kubelet::add_node(&mut self.facts.api);
        }
        let mut object = self.workload.object(&mut self.rng);
        if let Some(bug) = bug {
            object["metadata"]["annotations"] = json!({ "skiff.io/planted-bug": bug });
        }
        self.log(format_args!("{object}"));
        self.facts.api.create(self.facts.kind, object).unwrap();
        self.handle_changes()?;
        self.after(1, Step::ElectLeader);
        // A Job that was left to settle would be finished.
        if self.facts.kind != Kind::Job {
            self.round(Vec::new()).await?;
        }
        let actions = self.workload.actions(&mut self.rng);
        self.round(actions).await?;
        self.log(format_args!("all is done"));
        self.faults = Faults::default();
        self.after(0, Step::KillLeader);
        self.settle(0).await
    }

    async fn round(&mut self, actions: Vec<Action>) -> Verdict {
        let faults = Faults::draw(&mut self.rng);
        self.log(format_args!("{faults:?}"));
        self.faults = faults;
        self.facts.begin_round(&actions);
        let mut at_ms = 0;
        for action in actions {
            at_ms += self.rng.below(MAX_POD_MS);
            self.after(at_ms, Step::User(action));
        }
        if self.rng.chance(30) {
            let at_ms = 1 + self.rng.below(at_ms + MAX_UNREADY_MS);
            self.after(at_ms, Step::KillLeader);
        }
        self.settle(MAX_REQUESTS_PER_ROUND).await?;
        require(self.workload.has_converged(&self.facts), Promise::Convergence)
    }

    /// Takes steps until nothing has happened for [`QUIET`].
    async fn settle(&mut self, max_requests: usize) -> Verdict {
        let (began, mut requests) = (Instant::now(), 0);
        loop {
            let next = self.agenda.first_key_value().map(|((time, _), _)| *time);
            let request = match next {
                Some(time) if time <= Instant::now() => self.requests.try_recv().ok(),
                _ => timeout_at(next.unwrap_or(Instant::now() + QUIET), self.requests.recv())
                    .await
                    .ok()
                    .flatten(),
            };
            // A controller's timer may have fired at the same time.
            yield_now().await;
            if began.elapsed() > FAULTY {
                self.faults = Faults::default();
            }
            require(began.elapsed() < MAX_ROUND, Promise::Convergence)?;
            if let Some((request, reply)) = request {
                requests += 1;
                if requests > max_requests {
                    let body = String::from_utf8_lossy(&request.body);
                    self.log(format_args!("one too many: {} {} {body}", request.method, request.path));
                    return Err(Promise::NoWriteLoop);
                }
                let is_slow = self.faults.slow_method.as_ref() == Some(&request.method);
                let latency_ms = if is_slow { MAX_WEBHOOK_MS } else { self.faults.latency_ms };
                self.within(latency_ms, Step::Serve(request, reply));
            } else if let Some((_, step)) = self.agenda.pop_first() {
                self.take(step);
                self.handle_changes()?;
            } else {
                return Ok(());
            }
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Serve(request, reply) => {
                let response = self.serve(&request);
                if let Err(error) = &response {
                    self.log(format_args!("{} {}: {error}", request.method, request.path));
                }
                self.within(self.faults.latency_ms, Step::Respond(response, reply));
            }
            // The leader that asked may be gone.
            Step::Respond(response, reply) => drop(reply.send(response)),
            Step::Show(change) => {
                let kind = change.object().kind;
                self.log(format_args!("cached @{}", change.revision));
                self.server.cache(kind).show(change);
                self.workload.observe_pod_cache(&self.facts, self.server.cache(Kind::Pod));
                self.within(1, Step::NotifyWatchers(kind));
                self.within(1, Step::WakeWaiters(kind));
            }
            Step::NotifyWatchers(kind) => self.server.cache(kind).notify_watchers(),
            Step::WakeWaiters(kind) => self.server.cache(kind).wake_waiters(),
            Step::Kubelet(uid, transition) => self.run_kubelet(uid, transition),
            Step::User(action) => self.act(action),
            Step::KillLeader => {
                self.log(format_args!("the leader is killed"));
                self.leader.abort_all();
                // Its last requests are served, but the caches need not show them.
                let last = self.agenda.iter().rfind(|(_, step)| matches!(step, Step::Serve(..)));
                let served = last.map_or(Instant::now(), |((time, _), _)| *time);
                self.at(served + Duration::from_millis(1), Step::ElectLeader);
            }
            Step::ElectLeader => self.elect_leader(),
        }
    }

    fn elect_leader(&mut self) {
        let mut election = LeaderElectionConfig::new(Component::Controllers.name());
        election.leader_elect = false;
        let manager = Manager::new(self.server.clone(), Component::Controllers, "leader").unwrap();
        let manager = manager.with_leader_election(election).unwrap();
        self.leader.spawn(async move {
            let (_stop, stopping) = watch::channel(false);
            manager.run(stopping).await;
        });
    }

    fn serve(&mut self, request: &Request) -> Result<Written, Error> {
        if self.rng.chance(self.faults.refused_percent) {
            let (code, reason) =
                *self.rng.pick(&[(403, "Forbidden"), (429, "TooManyRequests"), (500, "InternalError")]);
            return Err(refusal(code, reason, "refused"));
        }
        let response = self.facts.api.serve(request);
        if self.rng.chance(self.faults.lost_percent) {
            return Err(refusal(504, "Timeout", "the response is lost"));
        }
        response
    }

    /// Checks each new change, and schedules what follows from it.
    fn handle_changes(&mut self) -> Verdict {
        while let Some(change) = self.facts.api.changes.pop_front() {
            let removed = if change.new.is_none() { "removed " } else { "" };
            self.log(format_args!("@{} {removed}{}", change.revision, change.object()));
            self.workload.check(&self.facts, &change)?;
            if let Some(pod) = change.created_pod() {
                let start_ms = *self.rng.pick(&[MAX_POD_MS, MAX_UNREADY_MS]);
                self.within(start_ms, Step::Kubelet(pod.uid.clone(), Transition::Ready));
            }
            if let Some(pod) = change.deleted_pod() {
                self.within(MAX_POD_MS, Step::Kubelet(pod.uid.clone(), Transition::Stop));
            }
            self.server.cache(change.object().kind).note_commit(change.revision);
            let cache = change.object().kind as usize;
            let lag = Duration::from_millis(self.rng.below(self.faults.lag_ms[cache]));
            self.caught_up[cache] = self.caught_up[cache].max(Instant::now() + lag);
            self.at(self.caught_up[cache], Step::Show(change));
            self.facts.api.collect_garbage();
        }
        Ok(())
    }

    fn run_kubelet(&mut self, uid: String, transition: Transition) {
        let Some(pod) = self.facts.api.all(Kind::Pod).find(|pod| pod.uid == uid).cloned() else { return };
        if transition == Transition::Ready {
            if !pod.is_active() {
                return;
            }
            if kubelet::lacks_claim(&self.facts.api, &pod) {
                return self.after(MAX_POD_MS, Step::Kubelet(uid, transition));
            }
            if self.facts.kind == Kind::Job {
                self.within(MAX_POD_MS, Step::Kubelet(uid, Transition::Succeed));
            }
        }
        kubelet::report(&mut self.facts.api, &pod, transition);
    }

    fn act(&mut self, action: Action) {
        self.log(format_args!("{action:?}"));
        let active: Vec<&Arc<Record>> = self.facts.api.all(Kind::Pod).filter(|pod| pod.is_active()).collect();
        let pod = (!active.is_empty()).then(|| (*self.rng.pick(&active)).clone());
        match (action, pod) {
            (Action::SetImage(image), _) => {
                let mut template = self.facts.owner().value["spec"]["template"].clone();
                template["spec"]["containers"][0]["image"] = image.into();
                self.set("template", template);
            }
            (Action::Set(field, value), _) => self.set(field, value),
            (Action::AddNode, _) => kubelet::add_node(&mut self.facts.api),
            (Action::EvictPod, Some(pod)) => drop(self.facts.api.delete(&pod, None)),
            (Action::FailPod, Some(pod)) => kubelet::report(&mut self.facts.api, &pod, Transition::Fail),
            (Action::FailProbe, Some(pod)) if pod.is_available() => {
                kubelet::report(&mut self.facts.api, &pod, Transition::Unready);
                self.within(MAX_UNREADY_MS, Step::Kubelet(pod.uid.clone(), Transition::Ready));
            }
            (Action::EvictPod | Action::FailPod | Action::FailProbe, _) => {}
        }
    }

    fn set(&mut self, field: &str, value: Value) {
        let owner = self.facts.owner();
        self.facts.api.patch(&owner, &json!({ "spec": { field: value } }));
    }

    fn at(&mut self, time: Instant, step: Step) {
        self.scheduled += 1;
        self.agenda.insert((time, self.scheduled), step);
    }

    fn after(&mut self, delay_ms: u64, step: Step) {
        self.at(Instant::now() + Duration::from_millis(delay_ms), step);
    }

    fn within(&mut self, max_delay_ms: u64, step: Step) {
        let delay_ms = self.rng.below(max_delay_ms + 1);
        self.after(delay_ms, step);
    }

    fn log(&mut self, line: fmt::Arguments<'_>) {
        writeln!(self.trace, "{:>7} ms {line}", self.facts.api.started.elapsed().as_millis()).unwrap();
    }
}
