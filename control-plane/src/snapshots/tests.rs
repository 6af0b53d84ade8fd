use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skiff_backup::{Error, Info, Kind, Silent, Target};
use skiff_store::pb::etcdserverpb::{CompactionRequest, PutRequest};
use skiff_store::{Store, StoreExt};

use super::archive::Archive;
use super::*;
use crate::bootstrap::seal::SealKey;
use crate::faulty::FaultyStore;
use crate::records::{Change, Records};
use crate::token::{Secrets, SharedSecrets};

/// A server that keeps snapshots in a directory of its own.
pub(crate) fn manager(store: &Arc<FaultyStore>, dir: &Path, node: &str) -> Arc<SnapshotManager> {
    let settings = Settings {
        places: SnapshotStorage {
            dir: dir.join(node),
            compression: Default::default(),
            key_files: Vec::new(),
            s3: None,
        },
        schedule: None,
        name: "etcd-snapshot".to_owned(),
        retention: 2,
        archive: Some(Duration::from_secs(1)),
        reconcile: Duration::from_secs(600),
    };
    let records = Records::new(store.clone());
    let secrets = Secrets::new("hunter2", None);
    let secrets = Arc::new(SharedSecrets::new(records.clone(), SealKey::derived(b"key"), secrets));
    SnapshotManager::new(store.clone(), records, secrets, node, settings).unwrap()
}

pub(super) async fn set_identity(manager: &SnapshotManager, id: &str, epoch: u64) {
    let record =
        json!({"version": 1, "identity": {"id": id, "epoch": epoch}, "store": 0, "formerServers": []});
    let put = Change::Put(crate::identity::KEY.to_owned(), record.to_string().into());
    manager.records.change(&[put]).await.unwrap();
}

pub(super) async fn ask(manager: &SnapshotManager, request: serde_json::Value) -> Result<Response, Error> {
    let answer = manager.answer(serde_json::from_value(request).unwrap(), &Silent).await?;
    Ok(serde_json::from_value(answer).unwrap())
}

async fn list(manager: &SnapshotManager) -> Vec<String> {
    let request = serde_json::from_value(json!({"operation": "list"})).unwrap();
    let answer = manager.answer(request, &Silent).await.unwrap();
    assert!(!answer.to_string().contains("hunter2"), "{answer}");
    let list: FileList = serde_json::from_value(answer).unwrap();
    // Many share the same timestamp.
    let mut names: Vec<String> = list.items.into_iter().map(|file| file.spec.snapshot_name).collect();
    names.sort();
    names
}

pub(super) async fn put(store: &FaultyStore, key: &str) -> i64 {
    let put = PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() };
    store.put(put).await.unwrap().header.unwrap().revision
}

#[tokio::test]
async fn every_server_tells_of_all_and_deletes_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let store = FaultyStore::new();
    let (first, second) = (manager(&store, dir.path(), "s1"), manager(&store, dir.path(), "s2"));
    let on_first = ask(&first, json!({"operation": "save", "name": ["mine"]})).await.unwrap().created;
    let on_second = ask(&second, json!({"operation": "save", "compress": true})).await.unwrap().created;
    assert!(on_first[0].starts_with("mine-s1-") && on_second[0].starts_with("on-demand-s2-"));
    assert!(on_second[0].ends_with(".zip"), "{on_second:?}");
    let all = [on_first.clone(), on_second.clone()].concat();
    assert_eq!(list(&first).await, all);
    assert_eq!(list(&second).await, all);
    let revision = store.vitals().revision;
    assert_eq!(list(&second).await, all);
    assert_eq!(store.vitals().revision, revision, "a look writes nothing");

    let deleted = ask(&first, json!({"operation": "delete", "name": all})).await.unwrap();
    assert_eq!(deleted.deleted, on_first);
    assert!(deleted.problems[0].contains("stored locally on s2"), "{deleted:?}");
    assert_eq!(list(&second).await, on_second);
    // A file deleted by hand is noticed too.
    std::fs::remove_file(dir.path().join("s2").join(&on_second[0])).unwrap();
    assert!(list(&second).await.is_empty() && list(&first).await.is_empty());
}

#[tokio::test]
async fn names_and_folders_from_outside_are_checked() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(&FaultyStore::new(), dir.path(), "s1");
    for (request, part) in [
        (json!({"operation": "delete", "name": ["../x"]}), "invalid snapshot name"),
        (json!({"operation": "delete"}), "specify the snapshots"),
        (json!({"operation": "save", "name": [".x"]}), "invalid snapshot name"),
        (json!({"operation": "save", "dir": "here"}), "not an absolute directory path"),
        (json!({"operation": "prune", "retention": -1}), "must not be negative"),
    ] {
        let error = ask(&manager, request).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_prune_keeps_in_the_bucket_what_was_set_for_it() {
    use super::request::bucket_retention;
    assert_eq!(bucket_retention(0, None, 30), 30, "the server's");
    assert_eq!(bucket_retention(0, None, 0), 0, "the server keeps all");
    assert_eq!(bucket_retention(0, Some(2), 30), 2, "one number for both places");
    assert_eq!(bucket_retention(50, Some(2), 30), 50);
    assert_eq!(bucket_retention(3, Some(10), 30), 3);
    assert_eq!(bucket_retention(5, Some(2), 30), 5);
    assert_eq!(bucket_retention(5, Some(30), 7), 30, "a client's default");
    assert_eq!(bucket_retention(0, Some(5), 30), 30, "a prune without flags");
    assert_eq!(bucket_retention(0, Some(5), 0), 0, "a prune without flags");
}

#[tokio::test]
async fn files_named_after_a_snapshot_are_neither_pruned_nor_counted() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(&FaultyStore::new(), dir.path(), "s1");
    set_identity(&manager, "own", 1).await;
    let own = ask(&manager, json!({"operation": "save", "name": ["own"]})).await.unwrap().created.remove(0);
    std::fs::write(dir.path().join("s1/on-demand-s1-0"), "of no known cluster").unwrap();
    for end in ["1", "1.keep", "2.zip", "2.zip.gpg", "3.zst.enc", "4", "4.sha256", "5", "5.sha256"] {
        for dir in ["s1", "s1/.metadata"].map(|below| dir.path().join(below)) {
            std::fs::copy(dir.join(&own), dir.join(format!("on-demand-s1-{end}"))).unwrap();
        }
    }
    let deleted = ask(&manager, json!({"operation": "prune"})).await.unwrap().deleted;
    assert_eq!(deleted, ["on-demand-s1-1", "on-demand-s1-2.zip", "on-demand-s1-3.zst.enc"]);
}

#[tokio::test]
async fn the_oldest_go_and_a_failure_is_told_until_it_is_over() {
    let dir = tempfile::tempdir().unwrap();
    let store = FaultyStore::new();
    let manager = manager(&store, dir.path(), "s1");
    set_identity(&manager, "own", 1).await;
    let mut names = Vec::new();
    for _ in 0..3 {
        names.extend(ask(&manager, json!({"operation": "save"})).await.unwrap().created);
    }
    let other = ask(&manager, json!({"operation": "save", "name": ["other"]})).await.unwrap().created;
    assert_eq!(ask(&manager, json!({"operation": "prune"})).await.unwrap().deleted, names[..1]);
    assert_eq!(
        ask(&manager, json!({"operation": "prune", "retention": 1})).await.unwrap().deleted,
        names[1..2]
    );
    assert_eq!(list(&manager).await, [&names[2..], &other].concat());

    // A directory that cannot be written to.
    let blocked = dir.path().join("file");
    std::fs::write(&blocked, "").unwrap();
    let error = ask(&manager, json!({"operation": "save", "dir": blocked})).await.unwrap_err();
    assert!(!matches!(error, Error::Refused(_)), "{error}");
    assert_eq!(list(&manager).await.len(), 3, "the failure is in the list");
    names.extend(ask(&manager, json!({"operation": "save"})).await.unwrap().created);
    assert_eq!(list(&manager).await, [&names[2..], &other].concat());
}

#[tokio::test]
async fn a_server_without_a_vote_takes_none() {
    let dir = tempfile::tempdir().unwrap();
    let store = FaultyStore::new();
    let manager = manager(&store, dir.path(), "s1");
    store.without_vote(true);
    let error = ask(&manager, json!({"operation": "save"})).await.unwrap_err().to_string();
    assert!(error.contains("still joining"), "{error}");
    assert!(!dir.path().join("s1").exists());
    store.without_vote(false);
    ask(&manager, json!({"operation": "save"})).await.unwrap();
}

async fn links(manager: &SnapshotManager) -> Vec<Info> {
    manager.own.folder.list().await.unwrap()
}

#[tokio::test]
async fn changes_are_archived_in_few_files_and_lead_to_every_revision() {
    let dir = tempfile::tempdir().unwrap();
    let store = FaultyStore::new();
    let manager = manager(&store, dir.path(), "s1");
    put(&store, "a").await;
    let mut archive = Archive::new(&manager, Duration::from_secs(1));
    archive.step().await.unwrap();
    assert!(links(&manager).await.iter().all(|info| info.kind == Kind::Archive && info.since.is_none()));
    archive.step().await.unwrap();
    let idle = links(&manager).await.len();
    archive.step().await.unwrap();
    assert_eq!(links(&manager).await.len(), idle, "nothing changed");

    let mut revisions = Vec::new();
    for round in 0..30 {
        revisions.push(put(&store, &format!("key-{round}")).await);
        archive.step().await.unwrap();
    }
    let files = links(&manager).await;
    assert!(files.len() < 16, "{}", files.len());
    let repository = manager.own.all();
    for revision in revisions {
        let chain = repository.chain(&Target::Revision(revision)).await.unwrap();
        assert!(chain[0].since.is_none());
        assert!(chain.last().is_some_and(|last| last.revision >= revision));
        for pair in chain.windows(2) {
            assert_eq!(pair[1].since, Some(pair[0].revision), "a gap");
        }
    }

    // A scheduled full snapshot takes over, once the old chain has reached it.
    manager.on_schedule().await.unwrap();
    let whole = links(&manager).await.into_iter().find(|info| info.kind == Kind::Scheduled).unwrap().name;
    for key in ["x", "y"] {
        put(&store, key).await;
        archive.step().await.unwrap();
    }
    let on_top = |files: Vec<Info>| files.iter().filter(|info| info.parent.as_ref() == Some(&whole)).count();
    assert_eq!(on_top(links(&manager).await), 1);
    // Its dependent snapshots are deleted with it, and a new chain starts.
    ask(&manager, json!({"operation": "delete", "name": [whole]})).await.unwrap();
    assert_eq!(on_top(links(&manager).await), 0);
    let revision = put(&store, "z").await;
    archive.step().await.unwrap();
    let chain = manager.own.all().chain(&Target::Revision(revision)).await.unwrap();
    assert!(chain[0].since.is_none() && chain[0].revision >= revision);
}

#[tokio::test]
async fn a_faster_compaction_begins_a_new_chain() {
    let dir = tempfile::tempdir().unwrap();
    let store = FaultyStore::new();
    let manager = manager(&store, dir.path(), "s1");
    let first = put(&store, "a").await;
    let mut archive = Archive::new(&manager, Duration::from_secs(1));
    archive.step().await.unwrap();
    let whole =
        |files: Vec<Info>| files.iter().filter(|info| info.since.is_none()).map(|info| info.revision).max();
    assert_eq!(whole(links(&manager).await), Some(first));
    for key in ["a", "b", "a"] {
        put(&store, key).await;
    }
    let revision = store.vitals().revision;
    store.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let last = put(&store, "c").await;
    archive.step().await.unwrap();
    assert_eq!(whole(links(&manager).await), Some(last));
}

#[tokio::test]
async fn a_file_on_a_share_is_listed_once_and_not_after_its_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let store = FaultyStore::new();
    let taker = manager(&store, dir.path(), "s2");
    let mut other = manager(&store, dir.path(), "s2");
    Arc::get_mut(&mut other).unwrap().node = "s1".to_owned();
    let created = ask(&taker, json!({"operation": "save"})).await.unwrap().created;
    assert_eq!(list(&other).await, created);
    assert_eq!(list(&taker).await, created);
    ask(&taker, json!({"operation": "delete", "name": created})).await.unwrap();
    assert!(list(&taker).await.is_empty());
}

#[tokio::test]
async fn increments_stay_in_the_bucket_unless_the_merged_one_has_arrived() {
    use super::s3_queue::S3Task;
    for is_damaged in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let store = FaultyStore::new();
        let mut manager = manager(&store, dir.path(), "s1");
        let mut archive = Archive::new(&manager, Duration::from_secs(1));
        for key in ["a", "b", "c"] {
            put(&store, key).await;
            archive.step().await.unwrap();
        }
        let files = links(&manager).await;
        let (short, merged) = (files[1].name.clone(), files[2].name.clone());
        if is_damaged {
            let path = dir.path().join("s1").join(&merged);
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[100] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
        let bucket = dir.path().join("bucket");
        Arc::get_mut(&mut manager).unwrap().own.bucket =
            Some(Arc::new(skiff_backup::place::Folder::new(&bucket)));
        let remove = S3Task::Remove { names: vec![short.clone()], merged: merged.clone() };
        for task in [S3Task::Upload(short.clone()), S3Task::Upload(merged.clone()), remove] {
            manager.run_s3_task(&task).await.unwrap();
        }
        assert_eq!([short, merged].map(|name| bucket.join(name).exists()), [is_damaged, !is_damaged]);
    }
}

#[tokio::test]
async fn a_bucket_that_lacks_part_of_the_chain_gets_a_new_one() {
    use super::s3_queue::S3Task;
    for (missing, chains) in [(None, 1), (Some(0), 2), (Some(1), 2)] {
        let dir = tempfile::tempdir().unwrap();
        let store = FaultyStore::new();
        let mut manager = manager(&store, dir.path(), "s1");
        let bucket = dir.path().join("bucket");
        Arc::get_mut(&mut manager).unwrap().own.bucket =
            Some(Arc::new(skiff_backup::place::Folder::new(&bucket)));
        let mut archive = Archive::new(&manager, Duration::from_secs(1));
        for key in ["a", "b", "c"] {
            put(&store, key).await;
            archive.step().await.unwrap();
        }
        for (index, file) in links(&manager).await.into_iter().enumerate() {
            manager.run_s3_task(&S3Task::Upload(file.name.clone())).await.unwrap();
            if missing == Some(index) {
                std::fs::remove_file(bucket.join(file.name)).unwrap();
            }
        }
        for _ in 0..3 {
            archive.step().await.unwrap();
        }
        let files = manager.own.folder.list().await.unwrap();
        assert_eq!(files.iter().filter(|info| info.since.is_none()).count(), chains, "{missing:?}");
    }
}

#[tokio::test]
async fn the_schedule_keeps_a_saved_snapshot_of_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(&FaultyStore::new(), dir.path(), "s1");
    set_identity(&manager, "a", 1).await;
    let saved = ask(&manager, json!({"operation": "save", "name": ["etcd-snapshot"]})).await.unwrap().created;
    for _ in 0..3 {
        manager.on_schedule().await.unwrap();
    }
    let kept = list(&manager).await;
    assert!(kept.len() == 3 && kept.contains(&saved[0]), "{kept:?}");
}
