//! `skiff etcd-snapshot prune`

use skiff_control_plane::snapshots::{Done, Operation};

use super::client::summarize;
use super::{Invocation, Subcommand};
use crate::server::snapshots::count;

pub(super) const PRUNE: Subcommand = Subcommand {
    names: &["prune"],
    usage: "[--name NAME] [--snapshot-retention N]",
    summary: "Delete all but the newest N snapshots named NAME-*.",
    run: |invocation| Box::pin(prune(invocation)),
};

async fn prune(invocation: &Invocation) -> Result<String, String> {
    invocation.no_args()?;
    let name = invocation.settings.text("name").to_owned();
    let keep = count(&invocation.settings, "etcd-snapshot-retention")?;
    if keep == 0 {
        return Err(
            "--snapshot-retention must be at least 1: 0 keeps all snapshots, so there is nothing to prune"
                .to_owned(),
        );
    }
    if invocation.settings.given("etcd-s3-retention") && !invocation.settings.given("etcd-s3") {
        eprintln!("skiff etcd-snapshot: --s3-retention has no effect without --s3 and --s3-bucket");
    }
    let keep = i64::try_from(keep).unwrap_or(i64::MAX);
    let done: Done = invocation.call(Operation::Prune, vec![name], Some(keep)).await?;
    match done.deleted.is_empty() && done.problems.is_empty() {
        true => {
            Ok(format!("nothing to delete: there are at most {keep} snapshots of this cluster and epoch\n"))
        }
        false => summarize(done),
    }
}
