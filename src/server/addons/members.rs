//! The controller that removes the server of a deleted Node.

use skiff_addons::USER;
use skiff_kube::LoopbackServer;
use skiff_kube::recovery::supervise;
use tokio::task::JoinSet;

use super::Context;

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) {
    let client = context.api.clone().loopback(USER, "skiff-supervisor");
    let (supervisor, mut stop) = (context.supervisor.clone(), context.stop.clone());
    let name = context.identity.node.clone();
    tasks.spawn(async move {
        tokio::select! {
            () = stop.wait() => {}
            () = supervise("member controller", || supervisor.run_member_controller(client.clone(), &name)) => {}
        }
    });
}
