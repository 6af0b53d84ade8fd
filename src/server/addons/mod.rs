//! Starts the packaged components, each from a file of its own, and the deploy controller with their manifests.
//!
//! K3s: `stageFiles` and `coreControllers` of `pkg/server`.

mod dns;
mod helm;
mod local_path;
mod members;
mod metrics;
mod servicelb;
mod snapshots;
mod traefik;

use std::sync::Arc;

use skiff_addons::{AddOns, Packaged, runtime};
use skiff_apiserver::ApiServer;
use skiff_control_plane::files;
use skiff_control_plane::supervisor::Supervisor;
use skiff_net::serve::Stop;
use tokio::task::JoinSet;

use super::config::Config;
use super::identity::ServerIdentity;
use crate::cli::value;

/// What the components share.
pub(super) struct Context<'a> {
    pub(super) config: &'a Config,
    pub(super) identity: &'a ServerIdentity,
    pub(super) api: Arc<ApiServer>,
    pub(super) supervisor: &'a Arc<Supervisor>,
    pub(super) stop: &'a Stop,
}

impl Context<'_> {
    /// Whether `--disable` leaves a component in.
    fn is_enabled(&self, component: &str) -> bool {
        !self.config.disabled.iter().any(|name| name == component)
    }

    /// The value of `--system-default-registry`.
    fn registry(&self) -> &str {
        &self.config.cluster.cluster.system_default_registry
    }
}

/// A component's manifests. It returns them though it is disabled, so that its objects are deleted.
type Started = Result<Vec<Packaged>, String>;

pub(super) async fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Result<(), String> {
    let mut packaged = dns::start(context, tasks)?;
    packaged.extend(local_path::start(context, tasks)?);
    packaged.extend(metrics::start(context, tasks)?);
    packaged.extend(helm::start(context, tasks)?);
    packaged.extend(traefik::start(context)?);
    packaged.extend(runtime::manifests());
    servicelb::start(context, tasks)?;
    snapshots::start(context, tasks)?;
    members::start(context, tasks);

    let Context { config, api, stop, .. } = context;
    files::make_dir(&config.layout.manifests())?;
    let mut disabled = config.disabled.clone();
    if value::bool(&config.cluster.network.embedded_registry) != Ok(true) {
        disabled.push(runtime::EMBEDDED_REGISTRY.to_owned());
    }
    let manifests = AddOns::new(api.clone(), config.layout.manifests(), disabled);
    let manifests = manifests.with_packaged(packaged).await;
    let deploy = match context.supervisor.lost_commits.get() {
        Some(losses) => manifests.run_with_resync(stop.receiver(), losses.clone()),
        None => manifests.run(stop.receiver()),
    };
    let helm_crds = helm::crds_served(context);
    tasks.spawn(async {
        helm_crds.await;
        deploy.await;
    });
    Ok(())
}
