//! The server's part of local-path.

use skiff_local_path_provisioner::{COMPONENT, LocalPath, manifest};
use tokio::task::JoinSet;

use super::{Context, Started};

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Started {
    let local_path = LocalPath::new(context.api.clone(), context.api.clone(), &context.identity.node);
    let local_path = local_path.map_err(|error| error.to_string())?;
    local_path.set_keep_deleted(context.config.addons.local_storage_keep_deleted);
    tasks.spawn(match context.is_enabled(COMPONENT) {
        true => local_path.monitor(context.stop.receiver()),
        false => local_path.monitor_kept(context.stop.receiver()),
    });
    tasks.spawn(match context.is_enabled(COMPONENT) {
        true => local_path.run(context.stop.receiver()),
        false => local_path.run_disabled(context.stop.receiver()),
    });
    Ok(vec![manifest(&context.config.addons.local_storage_path.to_string_lossy())])
}
