//! Creates the Jobs of each CronJob on its schedule, and deletes finished ones above its history limits.
//!
//! Upstream: `pkg/controller/cronjob`.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeZone};
use chrono_tz::Tz;
use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, Seconds, Year};
use skiff_kube::api::batch::v1::{CronJob, CronJobStatus, Job};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, now_seconds, time};

use crate::job::{COMPLETE, FAILED, has_condition, is_finished};
use crate::manager::ControllerContext;
use crate::util::controller_ref::controller_keys;

/// Missed times that are iterated over; beyond, the most recent one is searched backwards from now.
const MAX_MISSED: usize = 100;
const SCHEDULED_TIMESTAMP: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
const DEFAULT_SUCCESSFUL_JOBS_HISTORY_LIMIT: usize = 3;
const DEFAULT_FAILED_JOBS_HISTORY_LIMIT: usize = 1;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(CronJobController { cron_jobs: context.lister()?, jobs: context.lister()? });
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum ScheduleError {
    #[error("unknown time zone {0}")]
    UnknownTimeZone(String),
    #[error(transparent)]
    Syntax(#[from] CronError),
}

/// `spec.schedule` in `spec.timeZone`. All times are Unix times in seconds.
struct Schedule {
    cron: Cron,
    zone: Tz,
}

impl Schedule {
    /// An empty time zone is UTC.
    fn parse(text: &str, zone: &str) -> Result<Schedule, ScheduleError> {
        let zone = match zone {
            "" => Tz::UTC,
            name => name.parse().map_err(|_| ScheduleError::UnknownTimeZone(name.to_owned()))?,
        };
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        // robfig/cron, which upstream uses, accepts `0/15`.
        let parser = parser.sloppy_ranges(true).build();
        let text = if text.eq_ignore_ascii_case("@midnight") { "@daily" } else { text };
        Ok(Schedule { cron: parser.parse(text)?, zone })
    }

    fn local(&self, time: i64) -> Option<DateTime<Tz>> {
        self.zone.timestamp_opt(time, 0).single()
    }

    /// The first scheduled time after `time`; `None` if there is none.
    fn next_after(&self, time: i64) -> Option<i64> {
        self.cron.find_next_occurrence(&self.local(time)?, false).ok().map(|next| next.timestamp())
    }

    /// The last scheduled time after `earliest` and up to `now`, and the one that follows.
    fn most_recent_and_next(&self, earliest: i64, now: i64) -> (Option<i64>, Option<i64>) {
        let (mut most_recent, mut next) = (None, self.next_after(earliest));
        let mut missed = 0;
        while let Some(time) = next.filter(|time| *time <= now) {
            missed += 1;
            if missed == MAX_MISSED {
                let last =
                    self.local(now).and_then(|now| self.cron.find_previous_occurrence(&now, true).ok());
                let last = last.map_or(time, |last| last.timestamp());
                return (Some(last), self.next_after(last));
            }
            (most_recent, next) = (Some(time), self.next_after(time));
        }
        (most_recent, next)
    }
}

struct CronJobController {
    cron_jobs: Lister<CronJob>,
    jobs: Lister<Job>,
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
        let jobs = self.jobs.controlled_by(cron_job.uid());
        let jobs = jobs.iter().map(Cached::decode).collect::<Result<Vec<Job>, _>>()?;
        let mut active: Vec<Job> = jobs.iter().filter(|job| !is_finished(job)).cloned().collect();
        let mut status = cron_job.status.clone().unwrap_or_default();
        let completed = jobs.iter().filter_map(|job| job.status.as_ref()?.completion_time.clone()).max();
        status.last_successful_time = status.last_successful_time.max(completed);
        let next = match cron_job.is_deleting() || cron_job.spec.suspend == Some(true) {
            true => None,
            false => self.run_schedule(context, &cron_job, &mut status, &mut active).await?,
        };
        status.active = (!active.is_empty()).then(|| active.iter().map(Job::reference).collect());
        context.update_status(&self.cron_jobs, &cron_job, status).await?;
        self.cleanup_finished_jobs(context, &cron_job, &jobs).await?;
        Ok(next.map(|time| Duration::from_secs((time - now_seconds()).max(1).unsigned_abs())))
    }
}

impl CronJobController {
    /// Starts the Job that is due, if the `concurrencyPolicy` allows it; returns the next scheduled time.
    async fn run_schedule(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        status: &mut CronJobStatus,
        active: &mut Vec<Job>,
    ) -> Result<Option<i64>, Error> {
        let spec = &cron_job.spec;
        let schedule = match Schedule::parse(&spec.schedule, spec.time_zone.as_deref().unwrap_or_default()) {
            Ok(schedule) => schedule,
            Err(error) => {
                let message = format!("unparseable schedule: {:?} : {error}", spec.schedule);
                context.warning(cron_job, "UnparseableSchedule", message);
                return Ok(None);
            }
        };
        let last = status.last_schedule_time.as_ref().or(cron_job.metadata.creation_timestamp.as_ref());
        let (last, now) = (last.map_or(0, |time| time.0.as_second()), now_seconds());
        let earliest =
            spec.starting_deadline_seconds.map_or(last, |seconds| last.max(now.saturating_sub(seconds)));
        let (due, next) = schedule.most_recent_and_next(earliest, now);
        let Some(due) = due else { return Ok(next) };
        match spec.concurrency_policy.as_deref() {
            Some("Forbid") if !active.is_empty() => {
                let message =
                    "Not starting job because prior execution is running and concurrency policy is Forbid";
                context.normal(cron_job, "JobAlreadyActive", message);
                return Ok(next);
            }
            Some("Replace") => {
                for job in std::mem::take(active) {
                    self.delete_job(context, cron_job, &job).await?;
                }
            }
            _ => {}
        }
        active.extend(self.create_job(context, cron_job, due).await?);
        status.last_schedule_time = Some(time(due));
        Ok(next)
    }

    /// Creates the Job of a scheduled time; `None` if it exists already.
    async fn create_job(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        scheduled: i64,
    ) -> Result<Option<Job>, Error> {
        match context.create(&self.jobs, &job_from_template(cron_job, scheduled)).await {
            Ok(job) => {
                context.normal(cron_job, "SuccessfulCreate", format!("Created job {}", job.name()));
                Ok(Some(job))
            }
            Err(error) if error.is_already_exists() => Ok(None),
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
        for (condition, limit, default) in [
            (COMPLETE, cron_job.spec.successful_jobs_history_limit, DEFAULT_SUCCESSFUL_JOBS_HISTORY_LIMIT),
            (FAILED, cron_job.spec.failed_jobs_history_limit, DEFAULT_FAILED_JOBS_HISTORY_LIMIT),
        ] {
            let limit = limit.and_then(|limit| limit.try_into().ok()).unwrap_or(default);
            let mut finished: Vec<&Job> = jobs.iter().filter(|job| has_condition(job, condition)).collect();
            finished.sort_by_key(|job| &job.metadata.creation_timestamp);
            for job in &finished[..finished.len().saturating_sub(limit)] {
                self.delete_job(context, cron_job, job).await?;
            }
        }
        Ok(())
    }

    async fn delete_job(
        &self,
        context: &ReconcileContext,
        cron_job: &CronJob,
        job: &Job,
    ) -> Result<(), Error> {
        context.delete(&self.jobs, &job.key(), &delete_options(job.uid())).await?;
        context.normal(cron_job, "SuccessfulDelete", format!("Deleted job {}", job.name()));
        Ok(())
    }
}

/// Its name follows from the scheduled time, so that no time gets two Jobs.
fn job_from_template(cron_job: &CronJob, scheduled: i64) -> Job {
    let template = &cron_job.spec.job_template;
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.clone().unwrap_or_default();
    annotations.get_or_insert_default().insert(SCHEDULED_TIMESTAMP.to_owned(), time(scheduled).0.to_string());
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

    #[test]
    fn a_step_may_follow_a_single_number() {
        assert_eq!(Schedule::parse("5/15 * * * *", "").unwrap().next_after(6 * 60), Some(20 * 60));
    }

    #[test]
    fn only_the_most_recent_missed_time_is_returned() {
        let hourly = Schedule::parse("0 * * * *", "").unwrap();
        assert_eq!(hourly.most_recent_and_next(0, 3599), (None, Some(3600)));
        assert_eq!(hourly.most_recent_and_next(0, 3 * 3600 + 5), (Some(3 * 3600), Some(4 * 3600)));
        // Years of missed times are not iterated over.
        let minutes = Schedule::parse("* * * * *", "").unwrap();
        assert_eq!(
            minutes.most_recent_and_next(0, 1_000_000_030),
            (Some(999_999_960 + 60), Some(1_000_000_080))
        );
    }

    #[test]
    fn a_schedule_is_read_in_its_time_zone() {
        let noon = Schedule::parse("0 12 * * *", "Europe/Berlin").unwrap();
        assert_eq!(noon.next_after(0), Some(11 * 3600));
        assert!(
            Schedule::parse("0 12 * * *", "Mars/Base").is_err() && Schedule::parse("61 * * * *", "").is_err()
        );
    }
}
