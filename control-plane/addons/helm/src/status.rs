//! The conditions of a HelmChart. Upstream: `OnChange` of `pkg/controllers/chart`.

use skiff_kube::ObjectKey;

use crate::types::{Condition, Status};

/// The longest message of a condition or event, in bytes.
const MAX_MESSAGE: usize = 2048;

/// Why a chart has the condition Failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    UnsupportedVersion,
    /// No Job can be created.
    Create,
    /// The Job's pod cannot start.
    Start,
    /// Helm has failed.
    Job,
}

impl Failure {
    fn reason(self) -> &'static str {
        match self {
            Failure::UnsupportedVersion => "Unsupported version",
            Failure::Create => "Job create failed",
            Failure::Start => "Pod cannot start",
            Failure::Job => "Job failed",
        }
    }

    pub(crate) fn event_reason(self) -> &'static str {
        match self {
            Failure::UnsupportedVersion => "UnsupportedVersion",
            Failure::Create => "JobCreateFailed",
            Failure::Start | Failure::Job => "JobFailed",
        }
    }
}

impl Status {
    fn set(&mut self, r#type: &str, is_true: bool, reason: &str, message: &str) {
        let condition = Condition {
            r#type: r#type.to_owned(),
            status: if is_true { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message[..message.floor_char_boundary(MAX_MESSAGE)].to_owned(),
        };
        match self.conditions.iter_mut().find(|old| old.r#type == r#type) {
            Some(old) => *old = condition,
            None => self.conditions.push(condition),
        }
    }

    /// The condition Failed, if it is true.
    pub(crate) fn failure(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.r#type == "Failed" && condition.status == "True")
    }

    pub(crate) fn has_failed(&self, failure: Failure) -> bool {
        self.failure().is_some_and(|condition| condition.reason == failure.reason())
    }

    /// Forgets what was about another configuration.
    pub(crate) fn begin(&mut self, config_hash: &str) {
        if self.config_hash != config_hash || self.conditions.is_empty() {
            *self = Status {
                config_hash: config_hash.to_owned(),
                observed_generation: self.observed_generation,
                ..Status::default()
            };
            for r#type in ["JobCreated", "Failed", "Ready"] {
                self.set(r#type, false, "", "");
            }
        }
    }

    pub(crate) fn job_created(&mut self, job: &ObjectKey, verb: &str) {
        self.job_name.clone_from(&job.name);
        self.set("JobCreated", true, "Job created", &format!("{verb} HelmChart using Job {job}"));
    }

    /// Nothing new is wrong. Helm's last error stays until an attempt succeeds.
    pub(crate) fn progressing(&mut self, message: &str) {
        if !self.has_failed(Failure::Job) {
            self.set("Failed", false, "", "");
        }
        self.set("Ready", false, "Progressing", message);
    }

    pub(crate) fn failed(&mut self, failure: Failure, message: &str) {
        self.set("Failed", true, failure.reason(), message);
        self.set("Ready", false, failure.reason(), "");
    }

    /// What happens after a failure.
    pub(crate) fn next(&mut self, reason: &str, message: &str) {
        self.set("Ready", false, reason, message);
    }

    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
        self.set("Failed", false, "", "");
        self.set("Ready", true, "Job complete", "");
    }
}
