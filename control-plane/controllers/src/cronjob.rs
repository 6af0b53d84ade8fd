//! Creates the Jobs of each CronJob on its schedule, and deletes finished ones above its history limits.
//!
//! Upstream: `pkg/controller/cronjob`.

use std::collections::HashSet;

use async_trait::async_trait;
use chrono::{Local, SecondsFormat, TimeZone};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use skiff_kube::api::batch::v1::{CronJob, CronJobStatus, Job};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::{controller_of, controller_ref};
use skiff_kube::{Error, Lister, Object, ObjectKey, WatchEvent, now_seconds, time};
use skiff_kubeapis::cron::{self, ScheduleError, Tz};

use crate::job::{COMPLETE, FAILED, has_condition, is_finished};
use crate::manager::{ControllerContext, ControllerName};
use crate::util::allowance::Allowance;
use crate::util::controller_ref::controller_keys;
use crate::util::requeue::requeue_within;

/// More missed times than these are worth an event.
const MANY_MISSED: usize = 100;
/// Jobs that one reconcile looks for in the datastore.
const MAX_LIVE_READS: usize = 100;
const SCHEDULED_TIMESTAMP: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
const DEFAULT_SUCCESSFUL_JOBS_HISTORY_LIMIT: usize = 3;
const DEFAULT_FAILED_JOBS_HISTORY_LIMIT: usize = 1;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = CronJobController {
        cron_jobs: context.lister()?,
        jobs: context.lister()?,
        host_time_zone: context.options.host_time_zone,
    };
    context.spawn(ControllerName::CronJob, controller);
    Ok(())
}

/// `spec.schedule` in `spec.timeZone`. All times are Unix times in seconds.
enum Schedule {
    /// What validation accepts.
    Standard(cron::Schedule),
    /// The same in the host's time zone.
    Local(cron::Calendar),
    /// What only stored CronJobs can have: `L`, `5#2`, or 7 for Sunday.
    Extended(Box<Cron>, Tz),
}

impl Schedule {
    fn parse(text: &str, zone: Tz) -> Result<Schedule, ScheduleError> {
        cron::Schedule::parse(text, zone).map(Schedule::Standard).or_else(|error| {
            let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
            let text = if text.eq_ignore_ascii_case("@midnight") { "@daily" } else { text };
            let cron = parser.sloppy_ranges(true).build().parse(text).map_err(|_| error)?;
            Ok(Schedule::Extended(Box::new(cron), zone))
        })
    }

    fn in_host_zone(self) -> Schedule {
        match self {
            Schedule::Standard(cron::Schedule::Calendar(calendar)) => Schedule::Local(calendar),
            other => other,
        }
    }

    /// The first scheduled time after `time`; `None` if there is none.
    fn next_after(&self, time: i64) -> Option<i64> {
        match self {
            Schedule::Standard(schedule) => schedule.next_after(time),
            Schedule::Local(calendar) => calendar.next_after_in(&Local, time),
            Schedule::Extended(cron, zone) => {
                let local = zone.timestamp_opt(time, 0).single()?;
                cron.find_next_occurrence(&local, false).ok().map(|next| next.timestamp())
            }
        }
    }

    /// The last scheduled time after `last` and up to `now`.
    fn most_recent(&self, last: i64, now: i64) -> Option<i64> {
        let due_after = |time| self.next_after(time).filter(|next| (time + 1..=now).contains(next));
        let mut due = due_after(last)?;
        if let Schedule::Standard(cron::Schedule::Every(seconds)) = self {
            return Some(now - (now - due) % seconds);
        }
        // A bisection, since years of times may have been missed. None is due after `end`.
        let mut end = now;
        while due < end {
            let middle = due + (end - due) / 2;
            match due_after(middle) {
                Some(later) => due = later,
                None => end = middle,
            }
        }
        Some(due)
    }

    /// Whether many times lie after `earliest` and up to `now`.
    fn has_missed_many(&self, earliest: i64, now: i64) -> bool {
        let times = std::iter::successors(self.next_after(earliest), |time| self.next_after(*time));
        times.take_while(|time| *time <= now).nth(MANY_MISSED).is_some()
    }
}

struct CronJobController {
    cron_jobs: Lister<CronJob>,
    jobs: Lister<Job>,
    /// Whether a schedule that names no time zone is in the host's, and not in UTC.
    host_time_zone: bool,
}

#[async_trait]
impl Controller for CronJobController {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.cron_jobs.watch(WatchEvent::keys), self.jobs.watch(controller_keys::<CronJob, Job>)]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cron_job) = self.cron_jobs.get_decoded(key)? else { return Ok(None) };
        let mut status = cron_job.status.clone().unwrap_or_default();
        let jobs = self.jobs_of(context, &cron_job, &status).await?;
        let mut active = active_jobs(context, &cron_job, &status, &jobs);
        let completed = jobs.iter().filter_map(|job| job.status.as_ref()?.completion_time.clone()).max();
        status.last_successful_time = status.last_successful_time.max(completed);
        let next = match cron_job.is_deleting() || cron_job.spec.suspend == Some(true) {
            true => Ok(None),
            false => self.run_schedule(context, &cron_job, &mut status, &mut active).await,
        };
        status.active = (!active.is_empty()).then(|| active.iter().map(Job::reference).collect());
        context.update_status(&self.cron_jobs, &cron_job, status).await?;
        // Also if no Job could be created: the finished ones may be what fills the quota.
        let cleaned = self.cleanup_finished_jobs(context, &cron_job, &jobs).await;
        requeue_within(key, cleaned, next?.map(|time| time - now_seconds()))
    }
}

impl CronJobController {
    /// Its Jobs, without their specs. An active one that the cache does not show yet must not be taken for missing,
    /// or the next would start against the `concurrencyPolicy`.
    async fn jobs_of(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        status: &CronJobStatus,
    ) -> Result<Vec<Job>, Error> {
        let cached = self.jobs.controlled_by(cron_job.uid());
        let without_spec = |job: Job| Job { spec: None, ..job };
        let mut jobs =
            cached.iter().map(|job| job.decode().map(without_spec)).collect::<Result<Vec<Job>, _>>()?;
        let mut seen: HashSet<&str> = cached.iter().map(|job| job.name()).collect();
        let unseen: Vec<&str> =
            active_names(status).filter(|name| seen.insert(name)).take(MAX_LIVE_READS).collect();
        for name in unseen {
            match context.get_live(&self.jobs, &ObjectKey::new(cron_job.namespace(), name)).await {
                Ok(job) if is_own(cron_job, &job) => jobs.push(without_spec(job)),
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(jobs)
    }

    /// Starts the Job that is due, if the `concurrencyPolicy` allows it; returns the next scheduled time.
    async fn run_schedule(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        status: &mut CronJobStatus,
        active: &mut Vec<Job>,
    ) -> Result<Option<i64>, Error> {
        let spec = &cron_job.spec;
        let Some((schedule, zone)) = parse_schedule(context, cron_job) else { return Ok(None) };
        let names_zone = spec.time_zone.is_some() || spec.schedule.contains("TZ=");
        let schedule = if self.host_time_zone && !names_zone { schedule.in_host_zone() } else { schedule };
        let (last, now) = (last_schedule_time(cron_job, status), now_seconds());
        let earliest =
            spec.starting_deadline_seconds.map_or(last, |seconds| last.max(now.saturating_sub(seconds)));
        let due = schedule.most_recent(last, now);
        let next = schedule.next_after(due.unwrap_or(last));
        if due.or(next).is_none() {
            let message = format!("invalid schedule: {} : it matches no date", spec.schedule);
            context.warning(cron_job, "InvalidSchedule", message);
        }
        let Some(due) = due.filter(|due| *due > earliest) else { return Ok(next) };
        if schedule.has_missed_many(earliest, now) {
            let advice = "Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            context.warning(cron_job, "TooManyMissedTimes", format!("too many missed start times. {advice}"));
        }
        let job = job_from_template(cron_job, due, zone);
        // The status write after its creation was lost.
        if active.iter().any(|active| active.name() == job.name()) {
            status.last_schedule_time = Some(time(due));
            return Ok(next);
        }
        match spec.concurrency_policy.as_deref() {
            Some("Forbid") if !active.is_empty() => {
                let message =
                    "Not starting job because prior execution is running and concurrency policy is Forbid";
                context.normal(cron_job, "JobAlreadyActive", message);
                return Ok(next);
            }
            Some("Replace") => {
                self.delete_jobs(context, cron_job, active.iter().collect()).await?;
                active.clear();
            }
            _ => {}
        }
        active.extend(self.create_job(context, cron_job, &job).await?);
        status.last_schedule_time = Some(time(due));
        Ok(next)
    }

    /// Creates the Job of a scheduled time; `None` if it has finished already, or if another's has its name.
    async fn create_job(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        job: &Job,
    ) -> Result<Option<Job>, Error> {
        let created = async {
            Allowance::new(&self.jobs, job.namespace()).take(job.encode().len())?;
            context.create(&self.jobs, job).await
        };
        match created.await {
            Ok(job) => {
                context.normal(cron_job, "SuccessfulCreate", format!("Created job {}", job.name()));
                Ok(Some(job))
            }
            Err(error) if error.is_already_exists() => {
                let job = context.get_live(&self.jobs, &job.key()).await?;
                Ok((is_own(cron_job, &job) && !is_finished(&job)).then_some(job))
            }
            Err(error) if error.is_namespace_terminating() => Err(error),
            Err(error) => {
                context.warning(cron_job, "FailedCreate", format!("Error creating job: {error}"));
                Err(error)
            }
        }
    }

    /// Deletes the oldest finished Jobs above the history limits.
    async fn cleanup_finished_jobs(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        jobs: &[Job],
    ) -> Result<(), Error> {
        let mut surplus = Vec::new();
        for (condition, limit, default) in [
            (COMPLETE, cron_job.spec.successful_jobs_history_limit, DEFAULT_SUCCESSFUL_JOBS_HISTORY_LIMIT),
            (FAILED, cron_job.spec.failed_jobs_history_limit, DEFAULT_FAILED_JOBS_HISTORY_LIMIT),
        ] {
            let limit = limit.and_then(|limit| limit.try_into().ok()).unwrap_or(default);
            let mut finished: Vec<&Job> = jobs.iter().filter(|job| has_condition(job, condition)).collect();
            finished.sort_by_key(|job| {
                let start = job.status.as_ref().and_then(|status| status.start_time.as_ref());
                (start.is_none(), start, job.name())
            });
            finished.truncate(finished.len().saturating_sub(limit));
            surplus.append(&mut finished);
        }
        self.delete_jobs(context, cron_job, surplus).await
    }

    /// Tries each, and returns the first error.
    async fn delete_jobs(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        mut jobs: Vec<&Job>,
    ) -> Result<(), Error> {
        jobs.retain(|job| !job.is_deleting());
        let mut result = Ok(());
        for job in jobs {
            let deleted = context.delete(&self.jobs, &job.key(), &delete_options(job.uid())).await;
            match &deleted {
                Ok(()) => context.normal(cron_job, "SuccessfulDelete", format!("Deleted job {}", job.name())),
                Err(error) => {
                    context.warning(cron_job, "FailedDelete", format!("Error deleting job: {error}"))
                }
            }
            result = result.and(deleted);
        }
        result
    }
}

fn active_names(status: &CronJobStatus) -> impl Iterator<Item = &str> {
    status.active.iter().flatten().filter_map(|job| job.name.as_deref()).filter(|name| !name.is_empty())
}

fn is_own(cron_job: &CronJob, job: &Job) -> bool {
    controller_of(&job.metadata).is_some_and(|owner| owner.uid == cron_job.uid())
}

/// The Unix time after which the next Job is due.
fn last_schedule_time(cron_job: &CronJob, status: &CronJobStatus) -> i64 {
    let last = status.last_schedule_time.as_ref().or(cron_job.metadata.creation_timestamp.as_ref());
    last.map_or(0, |time| time.0.as_second())
}

/// The Jobs to which the `concurrencyPolicy` applies: the unfinished ones of `status.active`, and those whose name
/// shows that the status write after their creation was lost. One from `kubectl create job --from` is neither.
/// Reports how the Jobs differ from the status.
fn active_jobs(
    context: &ReconcileContext,
    cron_job: &CronJob,
    status: &CronJobStatus,
    jobs: &[Job],
) -> Vec<Job> {
    let unrecorded = last_schedule_time(cron_job, status) / 60..=now_seconds() / 60;
    let minute = |name: &str| name.strip_prefix(cron_job.name())?.strip_prefix('-')?.parse::<i64>().ok();
    let mut active = Vec::new();
    let mut missing: HashSet<&str> = active_names(status).collect();
    for job in jobs {
        let (name, was_active) = (job.name(), missing.remove(job.name()));
        match [COMPLETE, FAILED].into_iter().find(|condition| has_condition(job, condition)) {
            Some(condition) if was_active => {
                let message = format!("Saw completed job: {name}, condition: {condition}");
                context.normal(cron_job, "SawCompletedJob", message);
            }
            None if was_active || minute(name).is_some_and(|minute| unrecorded.contains(&minute)) => {
                active.push(job.clone())
            }
            None => {
                let message = format!("Saw a job that the controller did not create or forgot: {name}");
                context.warning(cron_job, "UnexpectedJob", message);
            }
            _ => {}
        }
    }
    for name in active_names(status).filter(|name| missing.contains(name)) {
        context.normal(cron_job, "MissingJob", format!("Active job went missing: {name}"));
    }
    active
}

/// The schedule and `spec.timeZone`; `None`, with an event, if either is invalid.
fn parse_schedule(context: &ReconcileContext, cron_job: &CronJob) -> Option<(Schedule, Tz)> {
    let (text, name) = (&cron_job.spec.schedule, cron_job.spec.time_zone.as_deref().unwrap_or_default());
    let warn = |reason, message: String| context.warning(cron_job, reason, message);
    let zone = cron::time_zone(name)
        .map_err(|error| warn("UnknownTimeZone", format!("invalid timeZone: {name:?}: {error}")))
        .ok()?;
    if text.contains("TZ") {
        let page = "https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/";
        let problem = format!("CRON_TZ or TZ used in schedule {text:?} is not officially supported");
        warn("UnsupportedSchedule", format!("{problem}, see {page} for more details"));
    }
    let schedule = Schedule::parse(text, zone)
        .map_err(|error| warn("UnparseableSchedule", format!("unparseable schedule: {text:?} : {error}")));
    Some((schedule.ok()?, zone))
}

/// Its name follows from the scheduled time, so that no time gets two Jobs.
fn job_from_template(cron_job: &CronJob, scheduled: i64, zone: Tz) -> Job {
    let template = &cron_job.spec.job_template;
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.clone().unwrap_or_default();
    let local =
        zone.timestamp_opt(scheduled, 0).single().map(|time| time.to_rfc3339_opts(SecondsFormat::Secs, true));
    annotations.get_or_insert_default().insert(SCHEDULED_TIMESTAMP.to_owned(), local.unwrap_or_default());
    let metadata = ObjectMeta {
        name: Some(format!("{}-{}", cron_job.name(), scheduled / 60)),
        namespace: cron_job.metadata.namespace.clone(),
        owner_references: Some(vec![controller_ref(cron_job)]),
        labels,
        annotations,
        ..ObjectMeta::default()
    };
    Job { metadata, spec: template.spec.clone(), status: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3600;

    fn parse(text: &str) -> Schedule {
        Schedule::parse(text, Tz::UTC).unwrap()
    }

    #[test]
    fn only_the_most_recent_missed_time_is_due() {
        assert_eq!(parse("0 * * * *").most_recent(0, 3599), None);
        assert_eq!(parse("0 * * * *").most_recent(0, 3 * 3600), Some(3 * 3600));
        assert_eq!(parse("* * * * *").most_recent(0, 1_000_000_030), Some(1_000_000_020));
        assert_eq!(parse("@every 100s").most_recent(7, 350), Some(307));
        assert!(parse("* * * * *").has_missed_many(0, 101 * 60));
        assert!(!parse("* * * * *").has_missed_many(0, 100 * 60));
    }

    #[test]
    fn a_stored_schedule_that_validation_refuses_keeps_running() {
        assert_eq!(parse("0 0 L * *").most_recent(0, 60 * DAY), Some(58 * DAY));
        // The epoch is a Thursday.
        assert_eq!(parse("0 0 * * 7").next_after(0), Some(3 * DAY));
        assert!(Schedule::parse("61 * * * *", Tz::UTC).is_err());
    }
}
