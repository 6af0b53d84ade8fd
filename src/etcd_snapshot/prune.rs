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
    // What is not given is as the server has it, whose flags this command does not see.
    let given = asked.settings.given("etcd-snapshot-retention");
    let keep = given.then(|| count(&asked.settings, "etcd-snapshot-retention")).transpose()?;
    if keep == Some(0) {
        return Err(
            "--snapshot-retention must be 1 at least: 0 keeps all, and there is nothing to do".to_owned()
        );
    }
    if asked.settings.given("etcd-s3-retention") && !asked.settings.given("etcd-s3") {
        eprintln!("skiff etcd-snapshot: --s3-retention has no effect without --s3 and --s3-bucket");
    }
    let retention = keep.map(|keep| i64::try_from(keep).unwrap_or(i64::MAX));
    let done: Done = asked.ask(Operation::Prune, vec![name], retention).await?;
    match (done.deleted.is_empty() && done.problems.is_empty(), keep) {
        (true, Some(keep)) => Ok(format!("nothing to delete: there are not more than {keep}\n")),
        (true, None) => Ok("nothing to delete: there are not more than the server keeps\n".to_owned()),
        (false, _) => told(done),
    }
}
