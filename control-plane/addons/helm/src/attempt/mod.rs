//! Runs one Job after another for a chart until one succeeds, never two at once.
//!
//! Upstream: `OnChange`, `OnRemove` and `reconcileJob` of `pkg/controllers/chart`.

mod retry;
mod start;

use std::net::SocketAddr;
use std::time::Duration;

use skiff_kube::api::batch::v1::Job;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{Event, Pod};
use skiff_kube::{Api, Client, Error, Object, ObjectKey, Selector, now_seconds};

use crate::config::{self, Config, ConfigError};
use crate::controller::{CachedInputs, ChartController};
use crate::names::Names;
use crate::progress::{self, Phase};
use crate::release::Storage;
use crate::source::{self, Source};
use crate::status::Failure;
use crate::types::{HelmChart, Status};

/// The seconds before a failed attempt is retried double from 1 up to this.
const MAX_BACKOFF: i64 = 300;
/// The seconds that a running helm has to finish before a newer configuration interrupts it.
const FINISH_GRACE: i64 = 30;
/// How soon a refused request is repeated.
const RECHECK: Duration = Duration::from_secs(10);

pub(crate) enum Outcome {
    /// For an event, or at most this long.
    Wait(Option<Duration>),
    /// A deleted chart has nothing left to do.
    Finalize,
}

const WAIT: Outcome = Outcome::Wait(None);

fn wait_until(time: i64) -> Outcome {
    Outcome::Wait(Some(Duration::from_secs((time - now_seconds()).max(1).unsigned_abs())))
}

pub(crate) struct Attempts<'a> {
    controller: &'a ChartController,
    context: &'a ReconcileContext,
    chart: &'a HelmChart,
    config: Config,
    /// An error here matters only when helm has to run.
    source: Result<Source, ConfigError>,
    names: Names,
    api: SocketAddr,
    storage: Storage,
    status: &'a mut Status,
}

impl Attempts<'_> {
    /// Takes the next step for a chart, and writes its status.
    pub(crate) async fn reconcile(
        controller: &ChartController,
        context: &ReconcileContext,
        chart: &HelmChart,
    ) -> Result<Outcome, Error> {
        let chart = &*crate::pin::resolve(chart);
        let mut status = chart.status.clone().unwrap_or_default();
        status.observed_generation = chart.metadata.generation.unwrap_or_default();
        let outcome = match Attempts::run(controller, context, chart, &mut status).await {
            Ok(Outcome::Finalize) => return Ok(Outcome::Finalize),
            // The chart is about to be deleted with its namespace.
            Err(error) if error.is_namespace_terminating() => return Ok(Outcome::Wait(Some(RECHECK))),
            Err(error) if matches!(error.code(), Some(400 | 403 | 413 | 422)) => {
                status.failed(Failure::Create, &source::redact_urls(&error.to_string()));
                Outcome::Wait(Some(RECHECK))
            }
            outcome => outcome?,
        };
        context.update_status(&controller.charts, chart, status.clone()).await?;
        let before = chart.status.clone().unwrap_or_default();
        let is_new = status.failure() != before.failure() || status.failures > before.failures;
        let kinds = [Failure::UnsupportedVersion, Failure::Create, Failure::Start, Failure::Job];
        if let Some((condition, kind)) =
            status.failure().zip(kinds.into_iter().find(|kind| status.has_failed(*kind)))
            && is_new
        {
            context.warning(chart, kind.event_reason(), &condition.message);
        }
        Ok(outcome)
    }

    async fn run(
        controller: &ChartController,
        context: &ReconcileContext,
        chart: &HelmChart,
        status: &mut Status,
    ) -> Result<Outcome, Error> {
        let (key, image) = (chart.key(), &controller.options.job_image);
        let (owner, inputs) = (controller.other_owner(chart)?, CachedInputs(controller, key.clone()));
        if chart.is_deleting() && (owner.is_some() || config::check_release(chart).is_err()) {
            return Ok(Outcome::Finalize);
        }
        let runs_elsewhere = chart.is_deleting() && start::is_terminating(controller, chart.namespace());
        // K3s cannot create its Job then, so deleting one namespace never takes the claims of another.
        if runs_elsewhere && !start::is_terminating(controller, chart.target_namespace()) {
            return Ok(Outcome::Finalize);
        }
        let overrides = controller.configs.get_decoded(&key)?.unwrap_or_default().spec;
        let config = match (owner, chart.is_deleting()) {
            (_, true) => Ok(Config::for_uninstall(chart, image)),
            (Some(owner), _) => {
                let release = format!("{}/{}", chart.target_namespace(), chart.name());
                Err((Failure::Create, format!("the release {release} belongs to the HelmChart {owner}")))
            }
            (None, _) => Config::new(chart, &overrides, &inputs, image).map_err(|error| match error {
                ConfigError::HelmVersion(_) => (Failure::UnsupportedVersion, error.to_string()),
                _ => (Failure::Create, error.to_string()),
            }),
        };
        status.begin(config.as_ref().map_or("", |config| &config.hash));
        let Ok(config) = config.map_err(|(failure, message)| status.failed(failure, &message)) else {
            return Ok(WAIT);
        };
        let api = start::api_address(controller, chart)?;
        let mut attempts = Attempts {
            controller,
            context,
            chart,
            config,
            source: if chart.is_deleting() {
                Ok(Source::default())
            } else {
                Source::new(chart, &inputs, &api.to_string())
            },
            names: if runs_elsewhere { Names::in_system_namespace(&key) } else { Names::of(&key) },
            api,
            storage: Storage::new(context.client().clone(), chart),
            status,
        };
        attempts.step().await
    }

    fn job_key(&self) -> ObjectKey {
        self.names.job(self.chart.is_deleting())
    }

    fn verb(&self) -> &'static str {
        if self.chart.is_deleting() { "Uninstalling" } else { "Applying" }
    }

    fn client(&self) -> std::sync::Arc<dyn Client> {
        self.context.client().clone()
    }

    async fn step(&mut self) -> Result<Outcome, Error> {
        let mut current = None;
        for job in self.controller.jobs_of(&self.chart.key()) {
            let job = job.decode()?;
            if job.key() != self.job_key() || progress::config_hash(&job) != Some(&self.config.hash) {
                return self.retire(&job).await;
            }
            current = Some(job);
        }
        let Some(job) = current else { return self.start().await };
        self.status.job_created(&job.key(), self.verb());
        match progress::phase(&job) {
            Phase::Complete if !self.chart.is_deleting() => {
                self.status.succeeded();
                Ok(WAIT)
            }
            // Helm also succeeds where it could not read the release.
            Phase::Complete => {
                let completed = job.status.as_ref().and_then(|status| status.completion_time.as_ref());
                self.retry(&job, completed.map_or(0, |time| time.0.as_second())).await
            }
            Phase::Failed(time) => self.retry(&job, time).await,
            // It was being retired when the configuration changed back.
            _ if job.spec.as_ref().and_then(|spec| spec.suspend) == Some(true) => self.retire(&job).await,
            Phase::Active | Phase::Suspended => self.observe(&job).await,
        }
    }

    fn pods_of(&self, job: &Job) -> Result<Vec<Pod>, Error> {
        self.controller.pods.controlled_by(job.uid()).iter().map(|pod| pod.decode()).collect()
    }

    async fn delete(&self, job: &Job) -> Result<Outcome, Error> {
        if !job.is_deleting() {
            self.context.delete(&self.controller.jobs, &job.key(), &delete_options(job.uid())).await?;
        }
        Ok(WAIT)
    }

    /// Removes the Job of another configuration. It is suspended first, so that the Job controller cannot still
    /// be creating its pod when the next Job starts.
    async fn retire(&mut self, job: &Job) -> Result<Outcome, Error> {
        self.status.progressing(&format!("Waiting for Job {} to end", job.key()));
        if progress::phase(job) != Phase::Active {
            return self.delete(job).await;
        }
        let since = self.pods_of(job)?.iter().find_map(progress::running_since);
        if let Some(deadline) = since.map(|since| since + FINISH_GRACE).filter(|time| *time > now_seconds()) {
            return Ok(wait_until(deadline));
        }
        let suspend = |job: &mut Job| {
            job.spec.get_or_insert_default().suspend = Some(true);
            Ok(())
        };
        self.context.modify(&self.controller.jobs, job, suspend).await.map(|_| WAIT)
    }

    /// Reports on a Job that has not finished.
    async fn observe(&mut self, job: &Job) -> Result<Outcome, Error> {
        let pods = self.pods_of(job)?;
        let mut error = pods.iter().find_map(progress::start_error);
        if pods.is_empty() {
            let events = Api::<Event>::namespaced(&self.client(), job.namespace());
            let events = events.list(&Selector::field("involvedObject.uid", job.uid())).await?.items;
            error = events
                .into_iter()
                .rfind(|event| event.reason.as_deref() == Some("FailedCreate"))
                .and_then(|event| event.message);
        }
        let unschedulable = pods.iter().find_map(progress::unschedulable);
        // A helm that runs must finish, even after it has deleted the release's last revision.
        let is_blocked = error.is_some() || unschedulable.is_some();
        if self.chart.is_deleting() && is_blocked && self.storage.read().await?.is_none() {
            return Ok(self.uninstalled());
        }
        match error {
            Some(error) => self.status.failed(Failure::Start, &error),
            None => self.status.progressing(&unschedulable.unwrap_or_default()),
        }
        // Events are not watched. The older the Job, the less often they are read.
        let age =
            now_seconds() - job.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        Ok(if pods.is_empty() { wait_until(now_seconds() + age.min(MAX_BACKOFF)) } else { WAIT })
    }

    fn uninstalled(&self) -> Outcome {
        self.context.normal(self.chart, "RemoveJob", "Uninstalled HelmChart; removing its resources");
        Outcome::Finalize
    }
}
