//! Where pods come from, and the dispatcher that starts their workers. Upstream: `pkg/kubelet/config`.

mod dispatcher;
mod isolation;
mod network;
mod orphans;
mod preemption;
mod static_pods;
mod status_manager;

use std::sync::Arc;

use skiff_kube::informer::Informer;
use skiff_kube::{Api, Selector};

use crate::context::Context;

/// Statuses that are written at once.
const STATUS_WRITERS: usize = 4;

/// Follows the sources of pods, runs a worker for each, and writes their status.
pub(crate) async fn run(context: Arc<Context>) {
    let (pods, selector) =
        (context.pods.clone(), Selector::field("spec.nodeName", &context.config.node_name));
    let informer = Informer::start(Api::all(&context.client), selector, move |change| {
        status_manager::observe(&pods, &change);
        pods.changed.notify_one();
    });
    let writers = (0..STATUS_WRITERS).map(|_| Box::pin(status_manager::run(&context, &informer)));
    tokio::join!(
        static_pods::follow(context.clone()),
        Box::pin(dispatcher::run(&context, &informer)),
        futures::future::join_all(writers)
    );
}
