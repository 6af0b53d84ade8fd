//! Keeps the [`NetworkHook`](crate::NetworkHook) informed, and holds containers back until it admits them.

use skiff_kube::Object;
use skiff_kube::core::Pod;

use super::{RetryBackoff, Worker};
use crate::Start;
use crate::job::Job;
use crate::spec::is_host_network;

/// The hook's admission of one sandbox.
#[derive(Default)]
pub(super) struct Admission {
    sandbox: String,
    admitted: bool,
    job: Option<Job<Result<(), String>>>,
    pace: RetryBackoff,
}

impl Worker {
    pub(super) fn report_addresses(&self, pod: &Pod) {
        if let Some(hook) = &self.context.network_hook
            && !is_host_network(pod)
            && self.view.has_ready_sandbox(pod)
        {
            let addresses: Vec<_> = self.view.ips.iter().filter_map(|text| text.parse().ok()).collect();
            hook.assigned(pod, &addresses);
        }
    }

    pub(super) fn release_addresses(&mut self) {
        self.admission = Admission::default();
        if let Some(hook) = &self.context.network_hook {
            hook.released(&self.handle.uid);
        }
    }

    /// Whether containers may start in the newest sandbox. If not, the worker is woken when that may change.
    pub(super) fn is_network_admitted(&mut self, pod: &Pod) -> bool {
        let Some(hook) = self.context.network_hook.clone().filter(|_| !is_host_network(pod)) else {
            return true;
        };
        let Some(sandbox) = self.view.sandboxes.first().map(|sandbox| &sandbox.id) else { return false };
        let admission = &mut self.admission;
        if admission.sandbox != *sandbox {
            *admission = Admission { sandbox: sandbox.clone(), ..Admission::default() };
        }
        if let Some(answer) = admission.job.as_ref().and_then(Job::take) {
            (admission.job, admission.admitted) = (None, answer.is_ok());
            if let Err(cause) = answer {
                let message = format!("Containers wait until NetworkPolicies are in force: {cause}");
                self.context.recorder.warning(&pod.reference(), "NetworkPolicyNotReady", message);
                admission.pace.failed();
            }
        }
        if admission.admitted || admission.job.is_some() {
            return admission.admitted;
        }
        if let Some(left) = admission.pace.remaining() {
            self.wake_in(left);
            return false;
        }
        let runs = || self.view.instances.iter().filter(|run| !run.is_unstarted());
        let start = match runs().any(|run| run.sandbox.as_ref() == Some(sandbox)) {
            true => Start::Container,
            false if runs().next().is_some() => Start::Sandbox,
            false => Start::Pod,
        };
        let pod = self.handle.pod();
        let work = async move { hook.admit(&pod, start).await.map_err(|error| error.to_string()) };
        admission.job = Some(Job::spawn(&self.handle.notify, work));
        false
    }
}
