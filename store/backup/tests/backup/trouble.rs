//! Buckets that refuse, connections that break, and disks that are full.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use skiff_backup::envelope::Compression;
use skiff_backup::place::BucketConfig;
use skiff_backup::{Error, Silent};
use skiff_test_support::needs::{Need, require};
use skiff_test_support::{S3Server, Scratch};

use crate::relay::{Relay, Trouble};
use crate::support::*;

const MIB: u64 = 1 << 20;

/// Whether the server holds parts of an upload that was not ended.
fn has_unfinished(server: &S3Server) -> bool {
    server.ask("GET", "/backups?uploads", b"").contains("<UploadId>")
}

#[tokio::test]
async fn a_bucket_that_refuses_does_not_lose_the_snapshot_elsewhere() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let dir = Scratch::new("refusing");
    let relay = Relay::to(server.port).await;
    let remote = bucket(BucketConfig { timeout: Duration::from_secs(2), ..config(relay.port) });
    let both = over([folder(dir.path()), remote.clone()]);
    let store = store().await;
    for status in [403, 404, 500, 503] {
        relay.always(Some(Trouble::Refused(status)));
        let saved = both.save(store.as_ref(), &save("probe", Compression::Zip), &Silent).await.unwrap();
        let [failure] = &saved.failed[..] else { panic!("{saved:?}") };
        assert_eq!(failure.location, "s3://backups/a/folder/probe.zip");
        let said = failure.error.to_string();
        assert!(!said.contains("hidden"), "{said}");
        assert_eq!(both.list().await.found.len(), 1, "what the folder has");
        assert_eq!(both.list().await.problems.len(), 1);

        relay.always(None);
        assert!(names(remote.as_ref()).await.is_empty());
        let copied = both.copy("probe.zip", &Silent).await.unwrap();
        assert_eq!((copied.kept.len(), copied.failed.len()), (2, 0));
        both.verify("probe.zip", &Silent).await.unwrap();
        both.delete("probe.zip").await.unwrap();
    }
}

#[tokio::test]
async fn trouble_that_passes_is_not_noticed() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let relay = Relay::to(server.port).await;
    let remote = bucket(config(relay.port));
    let repository = over([remote.clone()]);
    let store = store().await;
    grow(store.as_ref(), 40).await;
    relay.next([
        Trouble::Refused(503),
        Trouble::CutUp(5 * MIB),
        Trouble::CutUp(20 * MIB),
        Trouble::Refused(500),
    ]);
    let _ = repository.save(store.as_ref(), &save("probe", Compression::None), &Silent).await.unwrap();
    assert!(!has_unfinished(&server));

    // New connections, so that they break.
    let repository = over([bucket(config(relay.port))]);
    relay.next([Trouble::CutDown(5 * MIB), Trouble::CutDown(3 * MIB), Trouble::Refused(503)]);
    repository.verify("probe", &Silent).await.unwrap();
    assert!(relay.is_done(), "all of it happened");
}

#[tokio::test]
async fn an_upload_that_breaks_for_good_leaves_nothing() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let dir = Scratch::new("breaking");
    let relay = Relay::to(server.port).await;
    let remote = bucket(BucketConfig { timeout: Duration::from_secs(2), ..config(relay.port) });
    let both = over([folder(dir.path()), remote.clone()]);
    let store = store().await;
    grow(store.as_ref(), 40).await;
    // Small requests pass, parts do not.
    relay.always(Some(Trouble::CutUp(5 * MIB)));
    let saved = both.save(store.as_ref(), &save("probe", Compression::None), &Silent).await.unwrap();
    assert_eq!((saved.kept.len(), saved.failed.len()), (1, 1), "{saved:?}");
    assert!(names(remote.as_ref()).await.is_empty());
    assert!(!has_unfinished(&server));

    // What a process left that was killed goes with the next upload of the file.
    server.ask("POST", "/backups/a/folder/probe?uploads", b"");
    assert!(has_unfinished(&server));
    relay.always(None);
    let copied = both.copy("probe", &Silent).await.unwrap();
    assert!(copied.failed.is_empty(), "{copied:?}");
    assert!(!has_unfinished(&server));
    both.verify("probe", &Silent).await.unwrap();
}

#[tokio::test]
async fn an_upload_that_was_ended_without_an_answer_is_there() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let relay = Relay::to(server.port).await;
    let repository = over([bucket(BucketConfig { timeout: Duration::from_secs(5), ..config(relay.port) })]);
    let store = store().await;
    grow(store.as_ref(), 20).await;
    relay.always(Some(Trouble::Unanswered));
    let _ = repository.save(store.as_ref(), &save("probe", Compression::None), &Silent).await.unwrap();
    repository.verify("probe", &Silent).await.unwrap();
}

/// Where the child finds its folder.
const DIR: &str = "SKIFF_TEST_SMALL_DISK";

#[test]
fn a_full_disk_leaves_no_half_snapshot() {
    require(Need::UserNamespaces);
    let scratch = Scratch::new("full-disk");
    let dir = scratch.path().display();
    let script = format!("mount -t tmpfs -o size=8m tmpfs '{dir}' && exec \"$0\" \"$@\"");
    let mut child = Command::new("unshare");
    child.args(["--map-root-user", "--mount", "sh", "-c", &script]);
    child.arg(std::env::current_exe().expect("this program"));
    child.args(["--exact", "--ignored", "--nocapture", "trouble::a_disk_that_is_full"]);
    let output = child.env(DIR, scratch.path()).output().expect("unshare starts");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{said}", String::from_utf8_lossy(&output.stdout));
}

#[tokio::test]
#[ignore = "run by a_full_disk_leaves_no_half_snapshot"]
async fn a_disk_that_is_full() {
    let Some(small) = std::env::var_os(DIR).map(PathBuf::from) else { return };
    let large = Scratch::new("large-disk");
    let store = store().await;
    grow(store.as_ref(), 10).await;
    let both = over([folder(&small), folder(large.path())]);
    let saved = both.save(store.as_ref(), &save("probe", Compression::None), &Silent).await.unwrap();
    assert_eq!((saved.kept.len(), saved.failed.len()), (1, 1));
    let no_room =
        |error: &Error| matches!(error, Error::Place { .. }) && error.to_string().contains("No space left");
    assert!(no_room(&saved.failed[0].error), "{saved:?}");
    let is_empty = || std::fs::read_dir(&small).unwrap().next().is_none();
    assert!(is_empty());

    let error = both.fetch("probe", &small.join("back"), &Silent).await.unwrap_err();
    assert!(no_room(&error), "{error}");
    // Only a file with an envelope is unpacked.
    let _ = both.save(store.as_ref(), &save("probe", Compression::Zstd), &Silent).await.unwrap();
    let error = both.clone().with_scratch(&small).verify("probe.zst", &Silent).await.unwrap_err();
    assert!(no_room(&error), "{error}");
    assert!(is_empty());
}
