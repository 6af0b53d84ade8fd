//! `skiff etcd-snapshot save`

use serde::Deserialize;
use skiff_control_plane::snapshots::{Done, Operation};

use super::client::summarize;
use super::{Invocation, Subcommand, warn};

pub(super) const SAVE: Subcommand = Subcommand {
    names: &["save"],
    usage: "[--name NAME]",
    summary: "Take a snapshot now, and verify it.",
    run: |invocation| Box::pin(save(invocation)),
};

#[derive(Deserialize)]
struct Saved {
    #[serde(flatten)]
    done: Done,
    #[serde(default)]
    warnings: Vec<String>,
}

async fn save(invocation: &Invocation) -> Result<String, String> {
    invocation.no_args()?;
    let name = invocation.settings.text("name").to_owned();
    let saved: Saved = invocation.call(Operation::Save, vec![name], None).await?;
    warn(&saved.warnings);
    summarize(saved.done)
}
