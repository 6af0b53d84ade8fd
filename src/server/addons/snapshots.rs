//! The controller of `ETCDSnapshotFile` objects.

use skiff_addons::USER;
use skiff_kube::LoopbackServer;
use skiff_kube::recovery::supervise;
use tokio::task::JoinSet;

use super::Context;

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Result<(), String> {
    let manager =
        context.supervisor.snapshots.get().cloned().ok_or("the snapshot manager has not started")?;
    let client = context.api.clone().loopback(USER, "skiff-supervisor");
    let (supervisor, mut stop) = (context.supervisor.clone(), context.stop.clone());
    tasks.spawn(async move {
        tokio::select! {
            () = stop.wait() => {}
            () = supervise("snapshot controller", || manager.run_controller(client.clone(), &supervisor)) => {}
        }
    });
    Ok(())
}
