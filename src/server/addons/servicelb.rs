//! The server's part of the service load balancer.

use skiff_addons::servicelb::ServiceLb;
use tokio::task::JoinSet;

use super::Context;
use crate::cli::value;

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Result<(), String> {
    let enabled = context.is_enabled("servicelb");
    let has_proxy = !value::bool(&context.config.cluster.network.disable_kube_proxy).unwrap_or_default();
    if enabled && !has_proxy {
        tracing::warn!(
            "--disable-kube-proxy also turns off the service load balancer; add --disable=servicelb to confirm"
        );
    }
    let servicelb = ServiceLb::new(context.api.clone(), &context.identity.node);
    let servicelb = servicelb.map_err(|error| error.to_string())?;
    tasks.spawn(match enabled && has_proxy {
        true => servicelb.run(context.stop.receiver()),
        false => servicelb.run_disabled(context.stop.receiver()),
    });
    Ok(())
}
