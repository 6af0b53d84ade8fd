//! `skiff etcd-snapshot prune`

use skiff_control_plane::snapshots::{Done, Operation};

use super::ask::told;
use super::{Asked, Subcommand};
use crate::server::snapshots::count;

pub(super) const PRUNE: Subcommand = Subcommand {
    names: &["prune"],
    usage: "[--name NAME] [--snapshot-retention N]",
    summary: "Delete the oldest of those called NAME-..., but for the newest N.",
    run: |asked| Box::pin(prune(asked)),
};

async fn prune(asked: &Asked) -> Result<String, String> {
    asked.no_words()?;
    let name = asked.settings.text("name").to_owned();
    let keep = count(&asked.settings, "etcd-snapshot-retention")?;
    if keep == 0 {
        return Err(
            "--snapshot-retention must be 1 at least: 0 keeps all, and there is nothing to do".to_owned()
        );
    }
    if asked.settings.given("etcd-s3-retention") && !asked.settings.given("etcd-s3") {
        eprintln!("skiff etcd-snapshot: --s3-retention has no effect without --s3 and --s3-bucket");
    }
    let keep = i64::try_from(keep).unwrap_or(i64::MAX);
    let done: Done = asked.ask(Operation::Prune, vec![name], Some(keep)).await?;
    match done.deleted.is_empty() && done.problems.is_empty() {
        true => Ok(format!("nothing to delete: there are not more than {keep}\n")),
        false => told(done),
    }
}
