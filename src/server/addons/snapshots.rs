//! snapshots

use tokio::task::JoinSet;

use super::Context;

pub(super) fn start(context: &Context<'_>, _tasks: &mut JoinSet<()>) -> Result<(), String> {
    let _ = (
        context.supervisor,
        &context.config.addons.helm_job_image,
        &context.config.addons.local_storage_path,
        context.config.addons.helm_controller,
    );
    Ok(())
}
