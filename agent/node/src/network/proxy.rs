//! Runs the service proxy, or removes its rules under `--disable-kube-proxy`.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr};

use skiff_health::{Area, Check};
use skiff_proxy::{Config, Options, Sources};
use tracing::{error, warn};

use super::Context;

pub(super) async fn run(context: &Context) -> Infallible {
    let recorder = context.recorder.for_component("kube-proxy");
    let check = Check::new(Area::Node);
    super::overlay::prepare_host(context).await;
    let mut warnings = Vec::new();
    match context.options.source.proxy_options(&mut warnings) {
        options if !context.cluster.service_proxy => {
            skiff_proxy::cleanup().await;
            skiff_proxy::configure_conntrack(options.unwrap_or_default().conntrack).await;
        }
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
    if context.node_ips.first().is_some_and(IpAddr::is_ipv6) && !context.options.has_proxy_healthz_address {
        config.options.healthz_address = Some((Ipv6Addr::LOCALHOST, Options::HEALTHZ_PORT).into());
    }
    let bound = context.options.bind_address;
    config.apiserver_port = bound.is_none_or(|ip| ip.is_unspecified()).then_some(context.api_port);
    config.checkpoint_dir = Some(context.options.dir.clone());
    config.failure = context.proxy_failure.clone();
    config
}
