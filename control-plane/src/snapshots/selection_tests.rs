//! Several clusters, epochs and releases in one directory: what is selected, and what is pruned.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::json;
use skiff_backup::place::{Backend, Folder, Told};
use skiff_backup::{ByteStream, Error, Info, Result, Silent};

use super::archive::Archive;
use super::tests::{ask, manager, put, set_identity};
use super::*;
use crate::faulty::FaultyStore;
use crate::identity::NAMESPACE_KEY;
use crate::records::Change;
use crate::reset::{Restore, Until, find_chain};

/// A server of a new datastore; all share one directory.
fn server(dir: &Path, node: &str) -> (Arc<FaultyStore>, Arc<SnapshotManager>) {
    let store = FaultyStore::new();
    let mut server = manager(&store, dir, "share");
    Arc::get_mut(&mut server).unwrap().node = node.to_owned();
    (store, server)
}

async fn save(server: &SnapshotManager, name: &str) -> String {
    // Files are ordered by the millisecond.
    tokio::time::sleep(Duration::from_millis(2)).await;
    ask(server, json!({"operation": "save", "name": [name]})).await.unwrap().created.remove(0)
}

/// The selected name and the warnings, or the error.
async fn select(server: &SnapshotManager, argument: &str) -> Result<(String, String), String> {
    let selection = Selection::new(&server.repository().await.0, argument, Until::End).await;
    selection.map(|found| (found.name, found.warnings.join("\n"))).map_err(|error| error.to_string())
}

fn path(server: &SnapshotManager, name: &str) -> PathBuf {
    server.own.dir.join(name)
}

#[tokio::test]
async fn a_reinstalled_server_neither_prunes_nor_hides_the_cluster_before() {
    let dir = tempfile::tempdir().unwrap();
    let ((_, real), (_, empty)) = (server(dir.path(), "s1"), server(dir.path(), "s1"));
    // As in a release without the identity record.
    let namespace = Change::Put(NAMESPACE_KEY.to_owned(), r#"{"metadata":{"uid":"real"}}"#.into());
    real.records.change(&[namespace]).await.unwrap();
    let old = [save(&real, "a").await, save(&real, "a").await];
    set_identity(&empty, "empty", 1).await;
    empty.sample_origins().await;
    assert_eq!(empty.list().await.unwrap().0.len(), 2);
    assert!(listed_here(&empty.records).await.unwrap().is_empty(), "the newest stands for the older one");
    for _ in 0..100 {
        empty.stamp();
    }
    let new = [save(&empty, "a").await, save(&empty, "a").await];
    let prune = json!({"operation": "prune", "name": ["a"], "retention": 1});
    assert_eq!(ask(&empty, prune.clone()).await.unwrap().deleted, new[..1]);
    assert_eq!(empty.list().await.unwrap().0.iter().filter(|file| file.is_foreign()).count(), 2);
    assert_eq!(listed_here(&empty.records).await.unwrap().len(), 1, "the status counts only its own");
    for name in ["newest", "a"] {
        let refusal = select(&empty, name).await.unwrap_err();
        assert!(refusal.contains(&format!("\n  {name}:real  2 snapshots of s1")), "{refusal}");
        assert_eq!(select(&empty, &format!("{name}:re")).await.unwrap().0, old[1]);
    }

    set_identity(&real, "real", 1).await;
    assert_eq!(select(&real, "newest").await.unwrap().0, old[1]);
    save(&real, "a").await;
    assert_eq!(ask(&real, prune).await.unwrap().deleted, old);
}

#[tokio::test]
async fn clusters_that_run_side_by_side_each_select_their_own() {
    let dir = tempfile::tempdir().unwrap();
    let servers = ["s1", "s2"].map(|node| server(dir.path(), node).1);
    let mut names = Vec::new();
    for server in servers.iter().chain(&servers) {
        set_identity(server, &server.node, 1).await;
        names.push(save(server, "a").await);
    }
    for (server, newest) in servers.iter().zip(&names[2..]) {
        let (name, warning) = select(server, "newest").await.unwrap();
        assert!(name == *newest && warning.contains("another cluster"), "{name}: {warning}");
    }
}

#[tokio::test]
async fn a_newer_snapshot_is_never_skipped_silently() {
    let dir = tempfile::tempdir().unwrap();
    let (store, server) = server(dir.path(), "s1");
    let mut archive = Archive::new(&server, Duration::from_secs(1));
    for epoch in [1, 2, 2, 2] {
        set_identity(&server, "own", epoch).await;
        put(&store, "a").await;
        archive.step().await.unwrap();
    }
    let files = server.own.folder.list().await.unwrap();
    let [.., base, middle, tip] = &files[..] else { panic!("{files:?}") };
    assert_eq!(base.since, None, "an epoch starts a chain");
    assert_eq!(select(&server, "newest").await, Ok((tip.name.clone(), String::new())));
    let end = async || file::chain_ends(&server.own.folder.entries().await.unwrap())[&base.location];
    assert_eq!(end().await, tip.created);

    std::fs::remove_file(path(&server, &middle.name)).unwrap();
    let (name, warning) = select(&server, "newest").await.unwrap();
    assert!(name == base.name && warning.contains(&format!("{} is missing", tip.name)), "{warning}");
    assert_eq!(end().await, base.created);

    // The replaced side goes on.
    set_identity(&server, "own", 1).await;
    let outdated = save(&server, "a").await;
    let (name, warning) = select(&server, "newest").await.unwrap();
    assert!(name == base.name && warning.contains("newest:own:1"), "{warning}");
    assert_eq!(select(&server, "newest:own:1").await.unwrap().0, outdated);

    let unlistable = server.own.all().with_first(Arc::new(Folder::new(path(&server, &outdated))));
    let refusal = resolve_name(&unlistable, "newest").await.unwrap_err().to_string();
    assert!(refusal.contains(&format!("To use {}", base.name)), "{refusal}");
    assert!(Selection::new(&unlistable, &base.name, Until::End).await.unwrap().chain().is_ok());

    std::fs::write(path(&server, &format!("a-s1-{}", now() / 1000 + 60)), "cut off").unwrap();
    assert!(select(&server, "newest").await.unwrap_err().contains("cannot be read"));
}

#[tokio::test]
async fn a_path_selects_that_file_and_not_its_namesake_of_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let ids = ["configured", "named"];
    let servers = ids.map(|id| server(&dir.path().join(id), "s1").1);
    for (server, id) in servers.iter().zip(ids) {
        set_identity(server, id, 1).await;
        let name = save(server, "a").await;
        for dir in ["", ".metadata"].map(|below| path(server, below)) {
            std::fs::rename(dir.join(&name), dir.join("same")).unwrap();
        }
    }
    let restore = Restore { path: path(&servers[1], "same").display().to_string(), until: Until::End };
    let (repository, _) = find_chain(&servers[0].repository().await.0, dir.path(), &restore).await.unwrap();
    let notes = repository.verify("same", &Silent).await.unwrap().notes.unwrap();
    assert_eq!(notes.origin.unwrap().cluster, "named");
}

#[tokio::test]
async fn a_file_of_no_known_cluster_has_one_record_and_is_named_beside_a_newer_cluster() {
    let dir = tempfile::tempdir().unwrap();
    // As K3s leaves it.
    let (_, before) = server(dir.path(), "s1");
    let old = save(&before, "old").await;
    std::fs::remove_dir_all(path(&before, ".metadata")).unwrap();
    let (_, new) = server(dir.path(), "s1");
    set_identity(&new, "new", now() as u64 + 1).await;
    let newest = save(&new, "new").await;
    let unread = new.list().await.unwrap().0;
    assert!(new.sample_origins().await);
    assert_eq!(new.list().await.unwrap().0, unread);
    let (name, warning) = select(&new, "newest").await.unwrap();
    assert!(name == newest && warning.contains(&format!("{old} may be of another")), "{warning}");
    assert_eq!(select(&new, "newest:new").await, Ok((newest, String::new())));
}

/// A bucket that yields neither contents nor origins, and whose oldest object is locked.
struct WriteOnly(Folder);

fn denied() -> Error {
    Error::Place { place: "bucket".to_owned(), what: "403 Forbidden".to_owned() }
}

#[async_trait]
impl Backend for WriteOnly {
    fn location(&self, name: &str) -> String {
        self.0.location(name)
    }

    async fn list(&self) -> Result<Vec<Info>> {
        self.0.list().await
    }

    async fn find(&self, name: &str) -> Result<Option<Info>> {
        self.0.find(name).await
    }

    async fn write(&self, name: &str, content: ByteStream, told: Told) -> Result<Info> {
        self.0.write(name, content, told).await
    }

    async fn read(&self, _: &str) -> Result<ByteStream> {
        Err(denied())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        if self.list().await?[0].name == name { Err(denied()) } else { self.0.delete(name).await }
    }
}

#[tokio::test]
async fn denied_reads_and_a_locked_object_stop_no_retention() {
    let dir = tempfile::tempdir().unwrap();
    let (_, mut server) = server(dir.path(), "s1");
    let bucket = Folder::new(dir.path().join("bucket"));
    let own = &mut Arc::get_mut(&mut server).unwrap().own;
    own.bucket = Some(Arc::new(WriteOnly(bucket.clone())));
    own.secret_retention = Some(2);
    set_identity(&server, "own", 1).await;
    for _ in 0..5 {
        server.on_schedule().await.unwrap();
    }
    assert_eq!(server.own.folder.list().await.unwrap().len(), 2);
    assert_eq!(bucket.list().await.unwrap().len(), 3);
    assert!(server.list().await.unwrap().0.iter().all(|file| file.status.ready_to_use));
}
