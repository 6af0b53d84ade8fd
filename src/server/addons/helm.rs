//! The server's part of the Helm controller.

use std::net::Ipv4Addr;

use skiff_addons::images;
use tokio::task::JoinSet;

use super::{Context, Started};

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Started {
    let Context { config, identity, api, stop, .. } = context;
    if config.addons.helm_controller {
        let pinned = || images::in_registry(images::HELM, context.registry());
        let image = config.addons.helm_job_image.clone().unwrap_or_else(pinned);
        let address = config.listen.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let mut options = skiff_helm::Options::new(image, (address, config.listen_port).into());
        if !options.proxy.is_empty() {
            options.proxy.retain(|(name, _)| name != "NO_PROXY");
            options.proxy.push(("NO_PROXY".to_owned(), skiff_tls::proxy::no_proxy()));
        }
        tasks.spawn(skiff_helm::run(api.clone(), &identity.node, options, stop.receiver()));
    }
    Ok(Vec::new())
}

/// What the manifests directory waits for, since it may have HelmCharts.
pub(super) fn crds_served(context: &Context<'_>) -> impl Future<Output = ()> + use<> {
    let served = context.config.addons.helm_controller.then(|| skiff_helm::crds_served(context.api.clone()));
    let mut stop = context.stop.receiver();
    async move {
        let Some(served) = served else { return };
        tokio::select! {
            () = served => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }
}
