//! What follows a failed attempt: its report, the failure policy, and the back-off.

use skiff_kube::api::batch::v1::Job;
use skiff_kube::core::Pod;
use skiff_kube::{Api, Error, Object, Selector, now_seconds};

use super::{Attempts, MAX_BACKOFF, Outcome, WAIT, wait_until};
use crate::release::Release;
use crate::status::Failure;
use crate::{names, progress, source};

impl Attempts<'_> {
    /// Reports a failed Job, and deletes it when the next attempt is due.
    pub(super) async fn retry(&mut self, job: &Job, failed_at: i64) -> Result<Outcome, Error> {
        let (attempt, release) = (progress::attempt(job), self.storage.read().await?);
        if self.chart.is_deleting() && release.is_none() {
            return Ok(self.uninstalled());
        }
        let is_reported = self.status.failures == attempt && self.status.has_failed(Failure::Job);
        if !is_reported {
            // The cache of pods may be behind that of Jobs.
            let labels = format!("batch.kubernetes.io/controller-uid={}", job.uid());
            let pods = Api::<Pod>::namespaced(&self.client(), job.namespace());
            let pods = pods.list(&Selector { labels, fields: String::new() }).await?.items;
            let error =
                pods.iter().find_map(progress::failure).unwrap_or_else(|| "helm did not finish".to_owned());
            self.status.failures = attempt;
            self.fail(&error);
        }
        if release.is_some_and(|release| self.aborts(&release)) {
            return Ok(WAIT);
        }
        if attempt > self.config.backoff_limit {
            if self.chart.is_deleting() {
                let message = format!("Uninstalling failed {attempt} times; the release is left as it is");
                self.context.warning(self.chart, "JobFailed", message);
                return Ok(Outcome::Finalize);
            }
            self.status.next("BackoffLimitExceeded", "Change the configuration, or delete the Job, to retry");
            return Ok(WAIT);
        }
        self.status.next("Retrying", &format!("Attempt {attempt} has failed"));
        let due = failed_at + (1i64 << attempt.saturating_sub(1).min(16)).min(MAX_BACKOFF);
        let may_succeed_now = job.annotation(names::DEPENDENCIES) != Some(&self.dependencies());
        // The status must be stored before the Job, its only other record, is deleted.
        match is_reported && (may_succeed_now || due <= now_seconds()) {
            true => self.delete(job).await,
            false if may_succeed_now => Ok(wait_until(0)),
            false => Ok(wait_until(due)),
        }
    }

    fn fail(&mut self, error: &str) {
        let passwords = self.source.as_ref().map_or(&[][..], |source| &source.passwords);
        self.status.failed(Failure::Job, &source::redact(error, &self.config, passwords));
    }

    /// Whether the failure policy forbids another attempt, which the status then says.
    pub(super) fn aborts(&mut self, release: &Release) -> bool {
        let is_aborted = release.is_aborted(&self.config);
        if is_aborted {
            if !self.status.has_failed(Failure::Job) {
                self.fail(&release.last.info.description);
            }
            self.status
                .next("Aborted", "failurePolicy is abort: roll back or uninstall the release, or change it");
        }
        is_aborted
    }

    /// A digest of what can end a failure without a change of configuration: new CRDs and new credentials.
    pub(super) fn dependencies(&self) -> String {
        let crds = self.controller.crds.all();
        let credentials = self.source.iter().flat_map(|source| source.files.values()).map(Vec::as_slice);
        let parts = crds.iter().map(|crd| crd.name().as_bytes()).chain(credentials);
        names::digest(parts.chain([self.chart.uid().as_bytes()]))[..8].to_owned()
    }
}
