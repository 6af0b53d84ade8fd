//! A datastore that limits the size of a request, as etcd does.

use std::sync::Arc;

use prost::Message;
use serde_json::{Value, json};
use skiff_apiserver::{Config, SEATS};
use skiff_store::pb::etcdserverpb::RangeRequest;
use skiff_store::watch::{WatchSpec, Watcher};
use skiff_store::{
    Access, ApiError, Caller, RangeStream, Read, ReadReply, Result, SnapshotSpec, SnapshotStream, Status,
    Store, Vitals, Write, WriteReply,
};

use crate::client::Server;

const MAX_REQUEST_BYTES: usize = 30_000;

struct Limited(Arc<dyn Store>);

#[async_trait::async_trait]
impl Store for Limited {
    async fn write(&self, caller: Option<&Caller>, write: Write) -> Result<WriteReply> {
        match write {
            Write::Txn(txn) if txn.encoded_len() > MAX_REQUEST_BYTES => Err(ApiError::RequestTooLarge.into()),
            write => self.0.write(caller, write).await,
        }
    }

    async fn read(&self, caller: Option<&Caller>, read: Read) -> Result<ReadReply> {
        self.0.read(caller, read).await
    }

    async fn read_stream(&self, caller: Option<&Caller>, request: RangeRequest) -> Result<RangeStream> {
        self.0.read_stream(caller, request).await
    }

    fn authorize(&self, caller: &Caller, access: Access<'_>) -> Result<()> {
        self.0.authorize(caller, access)
    }

    async fn resolve_token(&self, token: &str) -> Result<Caller> {
        self.0.resolve_token(token).await
    }

    fn watch(&self, spec: WatchSpec) -> Watcher {
        self.0.watch(spec)
    }

    fn status(&self) -> Status {
        self.0.status()
    }

    fn vitals(&self) -> Vitals {
        self.0.vitals()
    }

    fn leader(&self) -> tokio::sync::watch::Receiver<u64> {
        self.0.leader()
    }

    async fn snapshot(&self, spec: SnapshotSpec) -> Result<SnapshotStream> {
        self.0.snapshot(spec).await
    }

    async fn defragment(&self) -> Result<()> {
        self.0.defragment().await
    }
}

#[tokio::test]
async fn an_object_that_fits_only_without_managed_fields_loses_them_unless_it_is_applied() {
    let store = Arc::new(Limited(Server::start().await.store));
    let server = Server::on(store, "192.0.2.1:6443", None, SEATS, Config::default()).await;
    let maps = "/api/v1/namespaces/default/configmaps";
    let data: Value = (0..100).map(|key| (format!("{key:0200}"), "")).collect();
    let map =
        |name| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data });
    assert_eq!(server.post(maps, map("a")).await.good()["metadata"].get("managedFields"), None);
    server.config_map("b", json!({ "k": "v" })).await;
    let (path, body) = (format!("{maps}/b?fieldManager=m"), map("b").to_string());
    assert_eq!(server.patch(&path, "apply-patch+yaml", &body).await.code, 413);
    assert_eq!(
        server.patch(&path, "merge-patch+json", &body).await.good()["metadata"].get("managedFields"),
        None
    );
}
