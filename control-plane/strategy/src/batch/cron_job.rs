//! CronJobs.

use skiff_kube::api::batch::v1::{CronJob, CronJobSpec, JobSpec};
use skiff_kubeapis::cron::{self, Schedule};

use super::job_spec::{set_nested_defaults, spec_warnings, validate_spec};
use crate::apps::{name_warning, validate_counts};
use crate::core::pod;
use crate::prelude::*;

/// A Job's name is a label value, and adds 11 characters to its CronJob's.
const MAX_NAME_BYTES: usize = 52;
const JOB_SPEC: &str = "spec.jobTemplate.spec";

fn job_spec(cron_job: &CronJob) -> Option<&JobSpec> {
    cron_job.spec.job_template.spec.as_ref()
}

fn names_zone(spec: &CronJobSpec) -> bool {
    spec.schedule.contains("TZ")
}

impl Strategy for CronJob {
    fn set_defaults(&mut self) {
        let spec = &mut self.spec;
        spec.concurrency_policy.default_to("Allow");
        spec.suspend.get_or_insert(false);
        spec.successful_jobs_history_limit.get_or_insert(3);
        spec.failed_jobs_history_limit.get_or_insert(1);
        set_nested_defaults(spec.job_template.spec.get_or_insert_default());
    }

    fn prepare_for_create(&mut self) {
        pod::drop_disabled_template_fields(
            &mut self.spec.job_template.spec.get_or_insert_default().template,
            None,
        );
    }

    fn prepare_for_update(&mut self, old: &Self) {
        let template = &mut self.spec.job_template.spec.get_or_insert_default().template;
        pod::drop_disabled_template_fields(template, job_spec(old).map(|spec| &spec.template));
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_cron_job_spec(&self.spec, false, errors);
        let name = self.metadata.name.text();
        if name.len() > MAX_NAME_BYTES {
            errors.invalid(
                "metadata.name",
                name,
                format!("must be no more than {MAX_NAME_BYTES} characters"),
            );
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_cron_job_spec(&self.spec, names_zone(&old.spec), errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::from_iter(name_warning(&self.metadata).filter(|_| old.is_none()));
        if let Some(spec) = job_spec(self).filter(|_| old.is_none_or(|old| old.spec != self.spec)) {
            warnings.extend(spec_warnings(spec, old.and_then(job_spec), &Path::new(JOB_SPEC)));
        }
        if names_zone(&self.spec) {
            let page = "https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/";
            warnings.push(format!("cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see {page} for more details"));
        }
        warnings
    }
}

/// `may_name_zone` allows a time zone in the schedule.
fn validate_cron_job_spec(spec: &CronJobSpec, may_name_zone: bool, errors: &mut ErrorList) {
    let (path, schedule) = ("spec.schedule", &spec.schedule);
    if schedule.is_empty() {
        errors.required(path, "");
    } else if let Err(error) = Schedule::parse(schedule, cron::Tz::UTC) {
        errors.invalid(path, schedule, error);
    }
    if names_zone(spec) && !may_name_zone {
        errors.invalid(path, schedule, "cannot use TZ or CRON_TZ in schedule, use timeZone field instead");
    } else if names_zone(spec) && spec.time_zone.is_some() {
        errors.invalid(path, schedule, "cannot use both timeZone field and TZ or CRON_TZ in schedule");
    }
    errors.nonnegative("spec.startingDeadlineSeconds", spec.starting_deadline_seconds.unwrap_or(0));
    if let Some(zone) = &spec.time_zone {
        validate_time_zone(zone, errors);
    }
    errors.one_of("spec.concurrencyPolicy", spec.concurrency_policy.text(), &["Allow", "Forbid", "Replace"]);
    if let Some(job) = &spec.job_template.spec {
        let path = Path::new(JOB_SPEC);
        validate_spec(job, &path, errors);
        if let Some(selector) = &job.selector {
            errors.invalid(path.child("selector"), selector, "`selector` will be auto-generated");
        }
        if job.manual_selector == Some(true) {
            errors.not_supported(path.child("manualSelector"), true, &["nil", "false"]);
        }
    }
    let limits = [
        ("successfulJobsHistoryLimit", spec.successful_jobs_history_limit),
        ("failedJobsHistoryLimit", spec.failed_jobs_history_limit),
    ];
    validate_counts(&Path::new("spec"), &limits, errors);
}

fn validate_time_zone(zone: &str, errors: &mut ErrorList) {
    let path = "spec.timeZone";
    if zone.is_empty() {
        errors.invalid(path, zone, "timeZone must be nil or non-empty string");
    } else if zone.eq_ignore_ascii_case("Local") {
        errors.invalid(
            path,
            zone,
            "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones",
        );
    }
    if let Err(error) = cron::time_zone(zone) {
        errors.invalid(path, zone, error);
    }
}
