//! Jobs: pods that run until enough of them have succeeded, or too many have failed.

mod backoff;
mod indexes;
mod pod_failure_policy;
mod success_policy;
mod tracking;

use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;

use self::backoff::Places;
use self::pod_failure_policy::Verdict;
use self::tracking::{End, INDEX, TRACKING, Tally, Worker};
use crate::conditions;
use crate::controller::Controller;
use crate::key::Key;
use crate::lister::Lister;
use crate::owner::{self, Owner};
use crate::pod::{self, Name, Pod};
use crate::replicas::{BURST, counted, create, delete};
use crate::work::{Work, exactly};

/// Seconds before a failed pod is replaced: twice as many after each further failure.
const BACKOFF_SECONDS: (i64, i64) = (10, 600);

/// Looks after all jobs.
pub(crate) struct Jobs {
    jobs: Lister,
    pods: Lister,
}

/// Why jobs end.
const REASONS: [&str; 7] = [
    "BackoffLimitExceeded",
    "CompletionsReached",
    "DeadlineExceeded",
    "FailedIndexes",
    "MaxFailedIndexesExceeded",
    "PodFailurePolicy",
    "SuccessPolicy",
];

/// How a job ends.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Outcome {
    good: bool,
    reason: &'static str,
    message: String,
}

impl Outcome {
    fn new(good: bool, reason: &'static str, message: impl Into<String>) -> Outcome {
        Outcome { good, reason, message: message.into() }
    }

    /// As a condition told it.
    fn told(good: bool, condition: &Value) -> Outcome {
        let reason = REASONS.iter().find(|reason| condition["reason"] == **reason);
        Outcome::new(good, reason.copied().unwrap_or_default(), object::text(condition, "message"))
    }
}

/// Whether a job is over, by its conditions.
pub(crate) fn is_over(job: &Value) -> bool {
    ["Complete", "Failed"].iter().any(|kind| conditions::holds(&job["status"], kind))
}

impl Jobs {
    pub(crate) fn new(client: &Client) -> Result<Jobs> {
        Ok(Jobs { jobs: Lister::new(client, "batch", "jobs")?, pods: Lister::new(client, "", "pods")? })
    }

    /// Lets a pod go.
    async fn release(&self, work: &Work, pod: &Pod) -> Result<()> {
        let change = |pod: &mut Value| {
            if let Some(finalizers) = pod["metadata"]["finalizers"].as_array_mut() {
                finalizers.retain(|finalizer| finalizer != TRACKING);
            }
            Ok(())
        };
        match work.edit(&self.pods, &pod.key(), pod.uid(), change).await {
            Err(error) if error.code() == 404 => Ok(()),
            done => done.map(drop),
        }
    }

    /// Lets all pods of a job go that is not there any more.
    async fn release_left(&self, work: &Work, key: &Key) -> Result<()> {
        for stored in self.pods.within(&key.namespace) {
            let of = stored.controller().filter(|owner| &*owner.kind == "Job" && *owner.name == *key.name);
            if of.is_some() {
                let worker = Worker::new(Pod::read(&stored)?, stored.value()?);
                if worker.tracked {
                    self.release(work, &worker.pod).await?;
                }
            }
        }
        Ok(())
    }

    /// Ends pods that are not wanted any more, without counting them.
    async fn stop(&self, work: &Work, job: &Owner<'_>, pods: &[&Pod]) -> Result<()> {
        let pods = &pods[..pods.len().min(BURST)];
        for pod in pods {
            self.release(work, pod).await?;
        }
        delete(work, &self.pods, job.object, pods).await
    }

    /// Makes or ends pods until as many work as should; answers seconds until more may begin.
    async fn manage(
        &self,
        work: &Work,
        job: &Owner<'_>,
        workers: &[Worker],
        tally: &Tally,
    ) -> Result<Option<i64>> {
        let spec = &job.object["spec"];
        let active: Vec<&Worker> = workers.iter().filter(|worker| worker.pod.is_active()).collect();
        let (now, count) = (object::now(), active.len() as i64);
        let parallel = spec["parallelism"].as_i64().unwrap_or(1);
        let wanted = match spec["completions"].as_i64() {
            Some(completions) => parallel.min(completions - tally.all_succeeded() - tally.all_lost()).max(0),
            // Once one has succeeded no more begin.
            None if tally.all_succeeded() > 0 => count.min(parallel),
            None => parallel,
        };
        if count > wanted {
            let mut surplus: Vec<&Pod> = active.iter().map(|worker| &worker.pod).collect();
            surplus.sort_by_cached_key(|pod| pod::rank(pod, 0, now));
            surplus.truncate((count - wanted) as usize);
            self.stop(work, job, &surplus).await?;
            return Ok(None);
        }
        let ending = match is_late(spec) {
            true => workers.iter().filter(|worker| worker.pod.is_deleting() && !worker.pod.is_over()).count()
                as i64,
            false => 0,
        };
        let missing = (wanted - count - ending).clamp(0, BURST as i64) as usize;
        if missing == 0 {
            return Ok(None);
        }
        let failures = Places::of(job.object, workers, tally, is_late(spec));
        let wait = match &failures {
            // Each place waits for itself.
            Some(_) => None,
            None => backoff(workers, is_late(spec)).map(|time| time - now),
        };
        if let Some(wait) = wait.filter(|wait| *wait > 0) {
            return Ok(Some(wait));
        }
        let due = |place| failures.as_ref().and_then(|failures| failures.due(place)).unwrap_or(now);
        let taken = active.iter().filter_map(|worker| worker.index).collect();
        let mut next: Option<i64> = None;
        let places: Vec<Option<u64>> = match tally.pending(job.object, &taken) {
            None => vec![None; missing],
            // Only an index with a failed pod waits, so the search is no longer than the list of pods.
            Some(pending) => {
                let is_due = |place: &u64| {
                    let wait = due(*place) - now;
                    next = next.into_iter().chain((wait > 0).then_some(wait)).min();
                    wait <= 0
                };
                pending.iter().filter(is_due).take(missing).map(Some).collect()
            }
        };
        let template = template(spec);
        let new = |number: usize| new_pod(job, &template, places[number], failures.as_ref());
        create(work, &self.pods, job.object, places.len(), new).await?;
        Ok(next.filter(|_| places.len() < missing))
    }
}

/// A pod that is being deleted is replaced only when it has ended.
fn is_late(spec: &Value) -> bool {
    spec["podReplacementPolicy"] == "Failed" || spec["podFailurePolicy"].is_object()
}

/// When the next pod may begin, after pods have failed one after the other.
fn backoff(workers: &[Worker], late: bool) -> Option<i64> {
    let ended =
        |end: End| workers.iter().filter(move |worker| worker.end(late) == Some(end)).map(Worker::ended_at);
    let success = ended(End::Succeeded).max().unwrap_or(i64::MIN);
    let failures: Vec<i64> = ended(End::Failed).filter(|time| *time > success).collect();
    let last = failures.iter().max()?;
    Some(last + pause(failures.len() as i64))
}

/// Seconds before a pod is replaced after so many failures.
fn pause(failures: i64) -> i64 {
    BACKOFF_SECONDS.0.saturating_mul(1 << (failures.clamp(1, 21) - 1)).min(BACKOFF_SECONDS.1)
}

/// The template, with what every pod of a job has.
fn template(spec: &Value) -> Value {
    let mut template = spec["template"].clone();
    let finalizers = &mut template["metadata"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(finalizers) => finalizers.push(TRACKING.into()),
        None => *finalizers = json!([TRACKING]),
    }
    template
}

fn new_pod(job: &Owner<'_>, template: &Value, place: Option<u64>, failures: Option<&Places<'_>>) -> Value {
    let Some(place) = place else {
        return pod::from_template(template, job, Name::Begins(format!("{}-", job.key.name)));
    };
    let mut template = template.clone();
    template["metadata"]["annotations"][INDEX] = place.to_string().into();
    template["metadata"]["labels"][INDEX] = place.to_string().into();
    if let Some(failures) = failures {
        failures.mark(place, &mut template["metadata"]["annotations"]);
    }
    let source = format!("metadata.labels['{INDEX}']");
    let variable =
        json!({ "name": "JOB_COMPLETION_INDEX", "valueFrom": { "fieldRef": { "fieldPath": source } } });
    for list in ["containers", "initContainers"] {
        for container in template["spec"][list].as_array_mut().into_iter().flatten() {
            match container["env"].as_array_mut() {
                Some(variables) => variables.push(variable.clone()),
                None => container["env"] = json!([variable]),
            }
        }
    }
    template["spec"]["hostname"] = format!("{}-{place}", job.key.name).into();
    pod::from_template(&template, job, Name::Begins(format!("{}-{place}-", job.key.name)))
}

/// How the job ends, if it does now.
fn outcome(job: &Value, workers: &[Worker], tally: &Tally, started: i64) -> Option<Outcome> {
    let spec = &job["spec"];
    if let Some(target) = conditions::get(&job["status"], "FailureTarget") {
        return Some(Outcome::told(false, target));
    }
    // What was said once stays, while the last pods end.
    let met = conditions::get(&job["status"], "SuccessCriteriaMet");
    if let Some(met) = met.filter(|met| met["status"] == "True") {
        return Some(Outcome::told(true, met));
    }
    let failed = |reason, message: &str| Some(Outcome::new(false, reason, message));
    let late = is_late(spec);
    let ends = workers.iter().filter(|worker| worker.end(late) == Some(End::Failed));
    for worker in ends {
        if let Verdict::Fatal(message) = pod_failure_policy::judge(job, &worker.object) {
            return failed("PodFailurePolicy", &message);
        }
    }
    let limit = spec["backoffLimit"].as_i64().unwrap_or(6);
    let restarts: i64 = match spec["template"]["spec"]["restartPolicy"] == "OnFailure" {
        true => {
            workers.iter().filter(|worker| worker.pod.is_active()).map(|worker| worker.pod.restarts()).sum()
        }
        false => 0,
    };
    if tally.all_failed() > limit || restarts > 0 && restarts >= limit {
        return failed("BackoffLimitExceeded", "Job has reached the specified backoff limit");
    }
    if spec["activeDeadlineSeconds"]
        .as_i64()
        .is_some_and(|seconds| started.saturating_add(seconds) <= object::now())
    {
        return failed("DeadlineExceeded", "Job was active longer than specified deadline");
    }
    if let Some(outcome) = outcome_of_places(job, tally) {
        return Some(outcome);
    }
    let active = workers.iter().any(|worker| worker.pod.is_active());
    let done = match spec["completions"].as_i64() {
        Some(completions) => tally.all_succeeded() >= completions,
        None => tally.all_succeeded() > 0 && !active,
    };
    let why = "Reached expected number of succeeded pods";
    done.then(|| Outcome::new(true, "CompletionsReached", why))
}

/// How a job ends for what became of its places.
fn outcome_of_places(job: &Value, tally: &Tally) -> Option<Outcome> {
    let (spec, lost) = (&job["spec"], tally.all_lost());
    if spec["maxFailedIndexes"].as_i64().is_some_and(|most| lost > most) {
        let why = "Job has exceeded the specified maximal number of failed indexes";
        return Some(Outcome::new(false, "MaxFailedIndexesExceeded", why));
    }
    let settled = lost + tally.all_succeeded();
    if lost > 0 && spec["completions"].as_i64().is_some_and(|completions| settled >= completions) {
        return Some(Outcome::new(false, "FailedIndexes", "Job has failed indexes"));
    }
    let rule = success_policy::met(job, tally.done.as_ref()?)?;
    Some(Outcome::new(true, "SuccessPolicy", format!("Matched rules at index {rule}")))
}

/// Notes in the status how the job ends; it has ended when no pod runs and all are counted.
fn conclude(status: &mut Value, outcome: &Outcome, ended: bool) {
    let Outcome { good, reason, message } = outcome;
    let (first, last) = if *good { ("SuccessCriteriaMet", "Complete") } else { ("FailureTarget", "Failed") };
    conditions::set(status, first, "True", reason, message);
    if ended {
        conditions::set(status, last, "True", reason, message);
        if *good {
            status["completionTime"] = object::timestamp(object::now()).into();
        }
    }
}

#[async_trait]
impl Controller for Jobs {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.jobs, &self.pods]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        owner::due(&self.jobs, kind, change)
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.jobs.get(key) else {
            return self.release_left(work, key).await.map(|()| None);
        };
        let job = stored.value()?;
        if job["spec"]["managedBy"].as_str().is_some_and(|manager| manager != "kubernetes.io/job-controller")
        {
            return Ok(None);
        }
        let owner = Owner::new(&self.jobs, key, &job)?;
        let pods = owner.claim(work, &self.pods).await?;
        let workers = pods.iter().map(|pod| Ok(Worker::new(Pod::read(pod)?, pod.value()?)));
        let workers = workers.collect::<Result<Vec<_>>>()?;
        if owner.is_deleting() || is_over(&job) {
            for worker in workers.iter().filter(|worker| worker.tracked) {
                self.release(work, &worker.pod).await?;
            }
            return if owner.is_deleting() { Ok(None) } else { self.expire(work, &owner).await };
        }
        self.advance(work, &owner, &workers).await
    }
}

impl Jobs {
    /// One step of a job that is not over.
    async fn advance(&self, work: &Work, job: &Owner<'_>, workers: &[Worker]) -> Result<Option<Duration>> {
        let (spec, late) = (&job.object["spec"], is_late(&job.object["spec"]));
        let mut tally = Tally::read(job.object);
        tally.update(job.object, workers, late);
        let suspended = object::flag(job.object, "spec.suspend");
        let started = object::time(&job.object["status"], "startTime").unwrap_or_else(object::now);
        let outcome = outcome(job.object, workers, &tally, started);
        let active: Vec<&Pod> =
            workers.iter().map(|worker| &worker.pod).filter(|pod| pod.is_active()).collect();

        let mut status = json!({});
        conditions::keep(&mut status, job.object);
        tally.write(&mut status);
        status["active"] = active.len().into();
        status["ready"] = active.iter().filter(|pod| pod.is_ready()).count().into();
        let ending =
            workers.iter().filter(|worker| worker.pod.is_deleting() && !worker.pod.is_over()).count();
        status["terminating"] = ending.into();
        if !suspended {
            status["startTime"] = object::timestamp(started).into();
        }
        let was_suspended = conditions::holds(&status, "Suspended");
        if suspended && outcome.is_none() {
            conditions::set(&mut status, "Suspended", "True", "JobSuspended", "Job suspended");
        } else if was_suspended {
            conditions::set(&mut status, "Suspended", "False", "JobResumed", "Job resumed");
            status["startTime"] = object::timestamp(object::now()).into();
        }
        if let Some(outcome) = &outcome {
            let ended = active.is_empty() && ending == 0 && tally.is_settled();
            conclude(&mut status, outcome, ended);
            if ended {
                tell_end(work, job.object, outcome);
            }
        }
        work.report(&self.jobs, job.key, job.object, counted_job(status)).await?;
        // Only now: what was let go and not written down would be lost.
        let failures = Places::of(job.object, workers, &tally, late).filter(|_| outcome.is_none());
        let needed = |worker: &Worker| failures.as_ref().is_some_and(|failures| failures.needs(worker));
        for worker in workers.iter().filter(|worker| worker.tracked && worker.end(late).is_some()) {
            if !needed(worker) {
                self.release(work, &worker.pod).await?;
            }
        }
        if suspended || outcome.is_some() {
            if suspended && !was_suspended {
                work.tell(job.object, "Suspended", "Job suspended");
            }
            self.stop(work, job, &active).await?;
            return Ok(None);
        }
        let wait = self.manage(work, job, workers, &tally).await?;
        let deadline = spec["activeDeadlineSeconds"]
            .as_i64()
            .map(|seconds| started.saturating_add(seconds) - object::now());
        let next = wait.into_iter().chain(deadline).min();
        Ok(next.map(|seconds| Duration::from_secs(seconds.max(1).unsigned_abs())))
    }

    /// Deletes a job that is over when its time has come.
    async fn expire(&self, work: &Work, job: &Owner<'_>) -> Result<Option<Duration>> {
        let Some(seconds) = job.object["spec"]["ttlSecondsAfterFinished"].as_i64() else { return Ok(None) };
        let ends = ["Complete", "Failed"].iter().filter_map(|kind| {
            conditions::get(&job.object["status"], kind).filter(|condition| condition["status"] == "True")
        });
        let ended = ends.filter_map(|condition| object::time(condition, "lastTransitionTime")).max();
        let left = ended.unwrap_or(0) + seconds - object::now();
        if left > 0 {
            return Ok(Some(Duration::from_secs(left.unsigned_abs())));
        }
        work.delete(&self.jobs, job.key, exactly(job.uid())).await.map(|()| None)
    }
}

fn tell_end(work: &Work, job: &Value, outcome: &Outcome) {
    match outcome.good {
        true => work.tell(job, "Completed", "Job completed"),
        false => work.warn(job, outcome.reason, outcome.message.clone()),
    }
}

/// Zeros are left out, but for those that upstream writes.
fn counted_job(status: Value) -> Value {
    let (ready, terminating) = (status["ready"].clone(), status["terminating"].clone());
    let mut status = counted(status);
    status["ready"] = ready;
    status["terminating"] = terminating;
    status
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Jobs::new(&context.legacy.client)?);
    Ok(())
}
