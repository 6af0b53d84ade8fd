//! `skiff etcd-snapshot delete`

use skiff_control_plane::snapshots::{Done, Operation};

use super::client::summarize;
use super::{Invocation, Subcommand};

pub(super) const DELETE: Subcommand = Subcommand {
    names: &["delete"],
    usage: "<name>...",
    summary: "Delete snapshots, and the changes archived on top of them.",
    run: |invocation| Box::pin(delete(invocation)),
};

async fn delete(invocation: &Invocation) -> Result<String, String> {
    if invocation.args.is_empty() {
        return Err("specify the snapshots to delete; skiff etcd-snapshot ls lists them".to_owned());
    }
    let done: Done = invocation.call(Operation::Delete, invocation.args.clone(), None).await?;
    summarize(done)
}
