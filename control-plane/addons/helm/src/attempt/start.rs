//! Starts an attempt: repairs the release, and creates the Job with its objects.

use std::net::SocketAddr;

use serde_json::Value;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::Pod;
use skiff_kube::{Api, Error, Lister, Object, ObjectKey, Selector};

use super::{Attempts, Outcome, WAIT};
use crate::command::Commands;
use crate::controller::ChartController;
use crate::job::{self, JobBuilder};
use crate::release::{Action, Release};
use crate::status::Failure;
use crate::types::HelmChart;
use crate::{NAME, manifest, names, source};

pub(super) fn is_terminating(controller: &ChartController, namespace: &str) -> bool {
    controller.namespaces.get(&ObjectKey::new("", namespace)).is_some_and(|namespace| namespace.is_deleting())
}

/// An address, not a name: a chart may be what brings the cluster DNS.
pub(super) fn api_address(controller: &ChartController, chart: &HelmChart) -> Result<SocketAddr, Error> {
    let service = controller.services.get_decoded(&ObjectKey::new("default", "kubernetes"))?;
    let address = service.and_then(|service| {
        let spec = service.spec?;
        Some(SocketAddr::new(spec.cluster_ip?.parse().ok()?, spec.ports?.first()?.port.try_into().ok()?))
    });
    let address =
        address.ok_or_else(|| Error::not_found("the Service default/kubernetes has no ClusterIP"))?;
    Ok(job::api_address(address, chart.spec.bootstrap, controller.options.listen))
}

async fn apply<K: Object>(context: &ReconcileContext, lister: &Lister<K>, object: &K) -> Result<(), Error> {
    let configuration: Value = serde_json::from_slice(&object.encode())?;
    context.write(lister, lister.resource().apply(&object.key(), NAME, &configuration)).await.map(drop)
}

/// Deletes what K3s's controller made for a chart. The type of an older one's Secret cannot be changed, and its keys
/// would stay beside the new ones.
async fn delete_inherited<K: Object>(
    context: &ReconcileContext,
    lister: &Lister<K>,
    key: &ObjectKey,
    chart: &HelmChart,
) -> Result<(), Error> {
    let is_inherited = |object: &K| {
        let owner = |part| object.annotation(&format!("objectset.rio.cattle.io/owner-{part}"));
        owner("name") == Some(chart.name()) && owner("gvk") == Some("helm.cattle.io/v1, Kind=HelmChart")
    };
    match lister.get_decoded(key)?.filter(is_inherited) {
        Some(object) => context.delete(lister, key, &delete_options(object.uid())).await,
        None => Ok(()),
    }
}

impl Attempts<'_> {
    pub(super) async fn start(&mut self) -> Result<Outcome, Error> {
        let Attempts { controller, context, chart, .. } = *self;
        if let Some(pod) = self.unfinished_pod().await? {
            self.status.progressing(&format!("Waiting for pod {} to end", pod.key()));
            return Ok(WAIT);
        }
        let mut release = self.storage.read().await?;
        if chart.is_deleting() && release.is_none() {
            return Ok(self.uninstalled());
        }
        if release.as_ref().is_some_and(|release| self.aborts(release)) {
            return Ok(WAIT);
        }
        let source = match &self.source {
            Ok(source) => source,
            Err(error) => {
                self.status.failed(Failure::Create, &error.to_string());
                return Ok(WAIT);
            }
        };
        // Deleting the last Job of a chart that has reached its limit starts over.
        if self.status.failures > self.config.backoff_limit {
            self.status.failures = 0;
        }
        let action = match &mut release {
            Some(release) => self.prepare(release).await?,
            None => Action::Upgrade,
        };
        let was_client_side = release.is_some_and(|release| release.last.apply_method != "ssa");
        let commands = Commands { chart, config: &self.config, source, action, was_client_side };
        let builder =
            JobBuilder { commands, names: &self.names, api: self.api, proxy: &controller.options.proxy };
        apply(context, &controller.accounts, &builder.service_account()).await?;
        apply(context, &controller.bindings, &builder.binding()).await?;
        if !chart.is_deleting() {
            delete_inherited(context, &controller.secrets, &self.names.values(), chart).await?;
            delete_inherited(context, &controller.config_maps, &self.names.content(), chart).await?;
            apply(context, &controller.secrets, &builder.secret()).await?;
            apply(context, &controller.config_maps, &builder.config_map()).await?;
        }
        let (job, key) = (builder.job(self.status.failures + 1, &self.dependencies()), self.job_key());
        match context.create(&controller.jobs, &job).await {
            Err(error) if error.is_already_exists() => {
                let existing = context.get_live(&controller.jobs, &key).await?;
                let is_foreign = existing.label(names::CHART) != Some(chart.name());
                return Err(if is_foreign {
                    Error::bad_request(format!("another Job {key} exists"))
                } else {
                    error
                });
            }
            created => created?,
        };

        if chart.is_deleting() {
            context.normal(chart, "RemoveJob", format!("Uninstalling HelmChart using Job {key}"));
        } else {
            let from = source::describe(chart);
            context.normal(chart, "ApplyJob", format!("Applying HelmChart from {from} using Job {key}"));
            if !chart.spec.auth_secret.name.is_empty() && !source.has_repository() {
                context.warning(
                    chart,
                    "IgnoredField",
                    "spec.authSecret is used only for a chart in spec.repo",
                );
            }
        }
        self.status.job_created(&key, self.verb());
        self.status.progressing("");
        Ok(WAIT)
    }

    /// A pod in which helm may still run for this release. Read live, since a cache could lack a new pod.
    async fn unfinished_pod(&self) -> Result<Option<Pod>, Error> {
        let selector = Selector {
            labels: format!("{}={}", names::CHART, self.chart.name()),
            fields: "status.phase!=Succeeded,status.phase!=Failed".to_owned(),
        };
        let pods = Api::<Pod>::all(&self.client()).list(&selector).await?.items;
        // Anybody can label a pod, so one counts only where a Job of such a chart would run.
        let runs_jobs = |namespace: &str| {
            namespace == names::SYSTEM_NAMESPACE
                || self.controller.charts.get(&ObjectKey::new(namespace, self.chart.name())).is_some()
        };
        Ok(pods.into_iter().find(|pod| match pod.label(names::TARGET_NAMESPACE) {
            Some(target) => target == self.chart.target_namespace() && runs_jobs(pod.namespace()),
            None => pod.namespace() == self.chart.namespace(),
        }))
    }

    /// Chooses what to do with an existing release, and brings it into a state in which helm can.
    async fn prepare(&self, release: &mut Release) -> Result<Action, Error> {
        if self.chart.is_deleting() {
            let client = self.context.client();
            let is_served = |version: &str, kind: &str| client.resource_for_kind(version, kind).is_some();
            let is_terminating = is_terminating(self.controller, self.chart.target_namespace());
            // In a terminating namespace the revision is gone after the first attempt.
            if (self.status.failures > 0 || is_terminating)
                && let Some(manifest) = manifest::without_unserved(&release.last.manifest, is_served)
            {
                release.last.manifest = manifest;
                self.storage.write(release).await?;
            }
            // Hooks cannot be created in a terminating namespace, and expect a release that has run.
            let hooks = release.has_run() && !is_terminating;
            return Ok(Action::Uninstall { hooks });
        }
        let (action, status) = (release.action(&self.config), release.last.info.status.clone());
        if release.repair() {
            self.storage.write(release).await?;
            let message = format!(
                "An interrupted helm left the release {status}; reset it to {}",
                release.last.info.status
            );
            self.context.normal(self.chart, "ResetRelease", message);
        }
        if action == Action::Replace {
            self.storage.prune(release).await?;
        }
        Ok(action)
    }
}
