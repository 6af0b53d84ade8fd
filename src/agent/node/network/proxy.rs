//! Runs the service proxy, or removes its rules under `--disable-kube-proxy`.

use std::convert::Infallible;

use skiff_health::{Area, Check};
use skiff_proxy::{Config, Options, Sources};
use tracing::{error, warn};

use super::Context;
use crate::component_args::proxy_options;

pub(super) async fn run(context: &Context) -> Infallible {
    let recorder = context.recorder.for_component("kube-proxy");
    let check = Check::new(Area::Node);
    let mut warnings = Vec::new();
    match proxy_options(&context.options.settings, &mut warnings) {
        _ if !context.cluster.service_proxy => skiff_proxy::cleanup().await,
        Ok(options) => {
            warnings.iter().for_each(|warning| warn!("{warning}"));
            let sources = Sources {
                services: context.services().subscribe(),
                endpoint_slices: context.endpoint_slices().subscribe(),
                nodes: context.nodes().subscribe(),
                load_balancers: context.load_balancers.subscribe(),
                recorder,
                node: context.node_reference(),
            };
            return skiff_proxy::run(config(context, options), sources).await;
        }
        Err(cause) => {
            let message = format!("the service proxy does not start: {cause}");
            error!("{message}");
            check.fail(&message);
            recorder.warning(&context.node_reference(), "ServiceProxyFailed", message);
        }
    }
    std::future::pending().await
}

fn config(context: &Context, options: Options) -> Config {
    let mut config = Config::default();
    config.node_name.clone_from(&context.node_name);
    config.node_ips.clone_from(&context.node_ips);
    config.cluster_cidrs.clone_from(&context.cluster.cluster_cidrs);
    config.service_cidrs.clone_from(&context.cluster.service_cidrs);
    config.exempt.clone_from(&context.local_dns);
    config.reserved_ports.clone_from(&context.reserved_ports);
    let listeners = [options.healthz_address, options.metrics_address];
    config.reserved_ports.extend(listeners.iter().flatten().map(|address| address.port()));
    config.options = options;
    config
}
