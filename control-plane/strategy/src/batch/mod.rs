//! The API group `batch`.
//!
//! Upstream: `pkg/apis/batch` and `pkg/registry/batch`.

mod cron_job;
mod indexes;
mod job;
mod job_policies;
mod job_spec;
mod job_status;
mod job_update;
#[cfg(test)]
mod tests;

use skiff_kube::api::batch::v1::{CronJob, Job};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<CronJob>(), kind::<Job>()];
