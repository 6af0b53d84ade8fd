//! Jobs that come again and again.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeZone, Utc};
use chrono_tz::Tz;
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;

use crate::conditions;
use crate::controller::{Controller, itself, sides};
use crate::job::is_over;
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, exactly, uid};

/// Times that are looked through after a long pause; more were missed, and only the last counts.
const MAX_MISSED: usize = 100;
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Looks after all cron jobs.
pub(crate) struct CronJobs {
    crons: Lister,
    jobs: Lister,
}

/// When a cron job is due.
struct Schedule {
    cron: Cron,
    zone: Tz,
}

impl Schedule {
    fn read(cron: &Value) -> Result<Schedule, String> {
        let text = object::text(cron, "spec.schedule");
        let zone = match object::text(cron, "spec.timeZone") {
            "" => Tz::UTC,
            name => name.parse().map_err(|_| format!("unknown time zone {name}"))?,
        };
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        // robfig/cron, which upstream uses, takes `0/15`.
        let parser = parser.sloppy_ranges(true).build();
        let text = if text.eq_ignore_ascii_case("@midnight") { "@daily" } else { text };
        let cron = parser.parse(text).map_err(|problem| problem.to_string())?;
        Ok(Schedule { cron, zone })
    }

    /// The first time after one, in seconds since 1970; `None` where it never comes.
    fn after(&self, time: i64) -> Option<i64> {
        let time: DateTime<Tz> = self.zone.timestamp_opt(time, 0).single()?;
        self.cron.find_next_occurrence(&time, false).ok().map(|next| next.timestamp())
    }

    /// The last time after one and not after now, and the next one.
    fn missed(&self, since: i64, now: i64) -> (Option<i64>, Option<i64>) {
        let (mut missed, mut next) = (None, self.after(since));
        let mut count = 0;
        while let Some(time) = next.filter(|time| *time <= now) {
            count += 1;
            // After a pause of years only the newest time matters.
            if count == MAX_MISSED {
                let now: Option<DateTime<Tz>> = self.zone.timestamp_opt(now, 0).single();
                let last = now.and_then(|now| self.cron.find_previous_occurrence(&now, true).ok());
                let last = last.map_or(time, |last| last.timestamp());
                return (Some(last), self.after(last));
            }
            (missed, next) = (Some(time), self.after(time));
        }
        (missed, next)
    }
}

impl CronJobs {
    pub(crate) fn new(client: &Client) -> Result<CronJobs> {
        Ok(CronJobs {
            crons: Lister::new(client, "batch", "cronjobs")?,
            jobs: Lister::new(client, "batch", "jobs")?,
        })
    }

    /// Deletes the oldest jobs that are over.
    async fn forget(&self, work: &Work, cron: &Value, jobs: &[Value]) -> Result<()> {
        for (kind, limit, usual) in
            [("Complete", "successfulJobsHistoryLimit", 3), ("Failed", "failedJobsHistoryLimit", 1)]
        {
            let kept = cron["spec"][limit].as_u64().unwrap_or(usual);
            let mut over: Vec<&Value> =
                jobs.iter().filter(|job| conditions::holds(&job["status"], kind)).collect();
            over.sort_by_key(|job| object::time(job, "metadata.creationTimestamp"));
            let surplus = over.len().saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX));
            for job in &over[..surplus] {
                self.end(work, cron, job).await?;
            }
        }
        Ok(())
    }

    async fn end(&self, work: &Work, cron: &Value, job: &Value) -> Result<()> {
        let name = object::text(job, "metadata.name");
        let key = Key::new(object::text(job, "metadata.namespace"), name);
        work.delete(&self.jobs, &key, exactly(uid(job))).await?;
        work.tell(cron, "SuccessfulDelete", format!("Deleted job {name}"));
        Ok(())
    }

    /// Makes the job of a time; one that is there already is none to complain about.
    async fn begin(&self, work: &Work, cron: &Value, key: &Key, time: i64) -> Result<Option<Value>> {
        let template = &cron["spec"]["jobTemplate"];
        let name = format!("{}-{}", key.name, time / 60);
        let mut job = json!({
            "metadata": {
                "name": name,
                "ownerReferences": [{
                    "apiVersion": "batch/v1", "kind": "CronJob", "name": key.name, "uid": uid(cron),
                    "controller": true, "blockOwnerDeletion": true,
                }],
            },
            "spec": template["spec"],
        });
        for field in ["labels", "annotations"] {
            if let Some(value) = template["metadata"].get(field).filter(|value| !value.is_null()) {
                job["metadata"][field] = value.clone();
            }
        }
        job["metadata"]["annotations"][SCHEDULED] = object::timestamp(time).into();
        match work.create(&self.jobs, &key.namespace, job).await {
            Ok(made) => {
                work.tell(cron, "SuccessfulCreate", format!("Created job {name}"));
                Ok(Some(made))
            }
            Err(error) if error.reason() == "AlreadyExists" => Ok(None),
            Err(error) => {
                work.warn(cron, "FailedCreate", format!("Error creating job: {error}"));
                Err(error)
            }
        }
    }

    /// Starts the job of a time that has come, if others allow it; answers whether that time is
    /// done with.
    async fn start(
        &self,
        work: &Work,
        cron: &Value,
        key: &Key,
        time: i64,
        active: &mut Vec<Value>,
    ) -> Result<bool> {
        match object::text(cron, "spec.concurrencyPolicy") {
            "Forbid" if !active.is_empty() => {
                let message =
                    "Not starting job because prior execution is running and concurrency policy is Forbid";
                work.tell(cron, "JobAlreadyActive", message);
                return Ok(false);
            }
            "Replace" => {
                for job in active.drain(..) {
                    self.end(work, cron, &job).await?;
                }
            }
            _ => {}
        }
        active.extend(self.begin(work, cron, key, time).await?);
        Ok(true)
    }
}

#[async_trait]
impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.crons, &self.jobs]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind == self.crons.kind() {
            return itself(change);
        }
        let crons = sides(change).filter_map(|job| {
            let cron = job.controller().filter(|owner| &*owner.kind == self.crons.kind())?;
            Some(Key::new(job.namespace(), &cron.name))
        });
        crons.collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.crons.get(key) else { return Ok(None) };
        let cron = stored.value()?;
        let jobs = self.jobs.cache.controlled(uid(&cron));
        let jobs = jobs.iter().map(|job| job.value()).collect::<Result<Vec<_>>>()?;
        let mut active: Vec<Value> = jobs.iter().filter(|job| !is_over(job)).cloned().collect();
        let mut status = cron["status"].clone();
        let done = jobs.iter().filter_map(|job| object::time(&job["status"], "completionTime")).max();
        if let Some(done) = done.filter(|done| object::time(&status, "lastSuccessfulTime") < Some(*done)) {
            status["lastSuccessfulTime"] = object::timestamp(done).into();
        }
        let mut next = None;
        if !stored.is_deleting() && !object::flag(&cron, "spec.suspend") {
            match Schedule::read(&cron) {
                Err(problem) => {
                    let schedule = object::text(&cron, "spec.schedule");
                    work.warn(
                        &cron,
                        "UnparseableSchedule",
                        format!("unparseable schedule: {schedule:?} : {problem}"),
                    );
                }
                Ok(schedule) => {
                    let last = object::time(&status, "lastScheduleTime");
                    let since =
                        last.or_else(|| object::time(&cron, "metadata.creationTimestamp")).unwrap_or(0);
                    // What is later than the user allows does not begin any more.
                    let now = object::now();
                    let deadline = cron["spec"]["startingDeadlineSeconds"].as_i64();
                    let since = deadline.map_or(since, |seconds| since.max(now.saturating_sub(seconds)));
                    let (missed, later) = schedule.missed(since, now);
                    next = later;
                    if let Some(time) = missed
                        && self.start(work, &cron, key, time, &mut active).await?
                    {
                        status["lastScheduleTime"] = object::timestamp(time).into();
                    }
                }
            }
        }
        let references = active.iter().map(|job| {
            json!({
                "kind": "Job", "apiVersion": "batch/v1",
                "namespace": job["metadata"]["namespace"], "name": job["metadata"]["name"],
                "uid": job["metadata"]["uid"],
            })
        });
        let references: Vec<Value> = references.collect();
        match status.as_object_mut() {
            Some(fields) if references.is_empty() => drop(fields.shift_remove("active")),
            _ if references.is_empty() => {}
            _ => status["active"] = references.into(),
        }
        work.report(&self.crons, key, &cron, if status.is_null() { json!({}) } else { status }).await?;
        self.forget(work, &cron, &jobs).await?;
        Ok(next.map(|time| Duration::from_secs((time - Utc::now().timestamp()).max(1).unsigned_abs())))
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(CronJobs::new(&context.legacy.client)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(text: &str, zone: &str) -> Result<Schedule, String> {
        Schedule::read(&json!({ "spec": { "schedule": text, "timeZone": zone } }))
    }

    #[test]
    fn a_step_may_follow_a_single_number() {
        assert_eq!(schedule("5/15 * * * *", "").unwrap().after(6 * 60), Some(20 * 60));
    }

    #[test]
    fn of_missed_times_the_last_one_counts() {
        let hourly = schedule("0 * * * *", "").unwrap();
        assert_eq!(hourly.missed(0, 3599), (None, Some(3600)));
        assert_eq!(hourly.missed(0, 3 * 3600 + 5), (Some(3 * 3600), Some(4 * 3600)));
        // Years of them do not take years.
        let minutes = schedule("* * * * *", "").unwrap();
        assert_eq!(minutes.missed(0, 1_000_000_030), (Some(999_999_960 + 60), Some(1_000_000_080)));
    }

    #[test]
    fn a_time_is_one_of_its_zone() {
        let noon = schedule("0 12 * * *", "Europe/Berlin").unwrap();
        assert_eq!(noon.after(0), Some(11 * 3600));
        assert!(schedule("0 12 * * *", "Mars/Base").is_err() && schedule("61 * * * *", "").is_err());
    }
}
