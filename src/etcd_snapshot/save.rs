//! `skiff etcd-snapshot save`

use skiff_control_plane::snapshots::{Done, Operation};

use super::client::summarize;
use super::{Invocation, Subcommand};

pub(super) const SAVE: Subcommand = Subcommand {
    names: &["save"],
    usage: "[--name NAME]",
    summary: "Take a snapshot now, and verify it.",
    run: |invocation| Box::pin(save(invocation)),
};

async fn save(invocation: &Invocation) -> Result<String, String> {
    invocation.no_args()?;
    let name = invocation.settings.text("name").to_owned();
    let done: Done = invocation.call(Operation::Save, vec![name], None).await?;
    summarize(done)
}
