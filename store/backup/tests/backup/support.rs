//! Stores, repositories, and keys.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_backup::envelope::{Compression, Key};
use skiff_backup::place::{Backend, Bucket, BucketConfig, Folder, Lookup};
use skiff_backup::{Kind, Notes, Repository, Save};
use skiff_store::clock::SystemClock;
use skiff_store::conformance::support::put;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::{Store, StoreExt, pb};
use skiff_test_support::Rng;

/// Every way to compress.
pub(crate) const COMPRESSIONS: [Compression; 3] = [Compression::None, Compression::Zip, Compression::Zstd];

/// A store with a few keys.
pub(crate) async fn store() -> Arc<dyn Store> {
    let store = LocalStore::open(
        Arc::new(MemEngine::new()),
        LocalConfig::default(),
        Arc::new(SystemClock::default()),
    );
    let store = store.expect("a store");
    for number in 0..20 {
        put(store.as_ref(), &format!("key-{number}"), "value").await;
    }
    store
}

/// Puts so many MiB that no compression makes smaller.
pub(crate) async fn grow(store: &dyn Store, mib: usize) {
    let mut rng = Rng::new(mib as u64);
    for number in 0..mib {
        let request = pb::etcdserverpb::PutRequest {
            key: format!("noise-{number}").into(),
            value: rng.bytes(1 << 20).into(),
            ..Default::default()
        };
        store.put(request).await.expect("a write");
    }
}

/// A snapshot that somebody asks for.
pub(crate) fn save(name: &str, compression: Compression) -> Save {
    let created = 1_700_000_000_000;
    let notes = Notes::new("node", created);
    Save { name: name.to_owned(), kind: Kind::OnDemand, notes, since: None, compression }
}

/// A key in a file below a folder.
pub(crate) fn key(dir: &Path) -> Key {
    let path = dir.join("key");
    std::fs::write(&path, [7; 32]).expect("a file");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("its mode");
    Key::from_file(&path).expect("a key")
}

/// A repository over places.
pub(crate) fn over(places: impl Into<Vec<Arc<dyn Backend>>>) -> Repository {
    Repository::new(places.into())
}

/// A folder as a place.
pub(crate) fn folder(dir: &Path) -> Arc<dyn Backend> {
    Arc::new(Folder::new(dir))
}

/// The bucket `backups` of a server without TLS.
pub(crate) fn config(port: u16) -> BucketConfig {
    BucketConfig {
        endpoint: format!("127.0.0.1:{port}"),
        access_key: "access".to_owned(),
        secret_key: "hidden-secret".to_owned(),
        session_token: "hidden-token".to_owned(),
        bucket: "backups".to_owned(),
        bucket_lookup: Lookup::Path,
        folder: "a/folder".to_owned(),
        proxy: "none".to_owned(),
        insecure: true,
        timeout: Duration::from_secs(120),
        ..BucketConfig::default()
    }
}

/// A bucket as a place.
pub(crate) fn bucket(config: BucketConfig) -> Arc<dyn Backend> {
    Arc::new(Bucket::new(config).expect("good settings"))
}

/// The names in a place.
pub(crate) async fn names(place: &dyn Backend) -> Vec<String> {
    place.list().await.expect("a listing").into_iter().map(|info| info.name).collect()
}
