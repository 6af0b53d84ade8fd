//! Both queries, on a store and a directory of snapshots.

use std::sync::Arc;

use serde_json::{Value, json};
use skiff_apiserver::storage::Keys;
use skiff_backup::envelope::Compression;
use skiff_backup::place::Folder;
use skiff_backup::{Info, Kind, Moment, Notes, Repository, Save, Silent};
use skiff_control_plane::bootstrap::seal::SealKey;
use skiff_control_plane::token::{Encryption, Secrets, secrets};
use skiff_store::clock::SystemClock;
use skiff_store::conformance::support::{compact, delete, put};
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::pb::etcdserverpb::PutRequest;
use skiff_store::{Store, StoreExt};

use crate::cluster::Cluster;
use crate::decode::Credentials;
use crate::error::{Error, Result};
use crate::reader::Reader;
use crate::task::Task;
use crate::{Line, Listing, Point, Query, Request, Selector, State, Verb};

const MAP: &str = "/registry/configmaps/shop/a";

struct Fixture {
    store: Arc<dyn Store>,
    dir: tempfile::TempDir,
    credentials: Credentials,
}

fn selector(target: Option<&str>) -> Selector {
    Selector::parse(target, Some("shop")).unwrap()
}

fn object(kind: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}, "data": {"k": value}})
}

impl Fixture {
    fn new() -> Fixture {
        let clock = Arc::new(SystemClock::default());
        let store = LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock).unwrap();
        Fixture { store, dir: tempfile::tempdir().unwrap(), credentials: Credentials::default() }
    }

    fn repository(&self) -> Repository {
        Repository::new(vec![Arc::new(Folder::new(self.dir.path()))])
    }

    async fn put(&self, key: &str, value: &Value) -> i64 {
        put(self.store.as_ref(), key, &value.to_string()).await
    }

    async fn edit(&self, value: &str) -> i64 {
        self.put(MAP, &object("ConfigMap", value)).await
    }

    async fn compact(&self) {
        compact(self.store.as_ref(), self.store.vitals().revision, true).await;
    }

    /// As if revision N had been written in second N.
    async fn save(&self, name: &str, parent: Option<&Info>) -> Info {
        let (last, since) = (self.store.vitals().revision, parent.map(|parent| parent.revision));
        let mut notes = Notes::new("node", last * 1000);
        notes.parent = parent.map(|parent| parent.name.clone());
        let revisions = since.unwrap_or(last) + 1..=last;
        notes.moments = revisions.map(|revision| Moment { revision, at: revision * 1000 }).collect();
        let save =
            Save { name: name.to_owned(), kind: Kind::Archive, notes, since, compression: Compression::None };
        self.repository().save(self.store.as_ref(), &save, &Silent).await.unwrap().kept.remove(0)
    }

    async fn request(&self, request: Request) -> Result<Line> {
        let (store, repository, credentials) =
            (self.store.clone(), self.repository(), self.credentials.clone());
        let work = move |task: &Task| -> Result<Line> {
            let reader = Reader::new(task, &repository, credentials, &std::env::temp_dir());
            let mut cluster = Cluster::open(reader, store, Vec::new())?;
            let (mut changes, mut objects) = (Vec::new(), Vec::new());
            let last = crate::service::respond(&mut cluster, &request, &mut |line| {
                match line {
                    Line::Change(change) => changes.push(change),
                    Line::Object(object) => objects.push(object),
                    other => panic!("{other:?}"),
                }
                Ok(())
            })?;
            Ok(match last {
                Line::Listing(listing) => Line::Listing(Listing { changes, ..listing }),
                Line::State(state) => Line::State(State { objects, ..state }),
                other => other,
            })
        };
        Task::run(Box::new(|_: &str, _: u64| {}), work).await
    }

    async fn list(&self, adjust: impl FnOnce(&mut Query)) -> Listing {
        let mut query = Query { selector: selector(None), limit: 100, diff: true, ..Query::default() };
        adjust(&mut query);
        let Line::Listing(listing) = self.request(Request::Changes(query)).await.unwrap() else { panic!() };
        listing
    }

    async fn state(&self, target: Option<&str>, point: Point) -> Result<State> {
        let request = Request::State(vec![selector(target)], point);
        let Line::State(state) = self.request(request).await? else { panic!() };
        Ok(state)
    }

    async fn value(&self, target: &str, point: Point) -> Result<Value> {
        Ok(self.state(Some(target), point).await?.objects[0].value["data"]["k"].clone())
    }

    /// Revision 2 is in `full`, 3 and 4 in `one`, the deletion at 5 in `two`, and only 6 in the live history.
    async fn archived() -> Fixture {
        let fixture = Fixture::new();
        assert_eq!(fixture.edit("two").await, 2);
        fixture.compact().await;
        let full = fixture.save("full", None).await;
        fixture.edit("three").await;
        fixture.edit("four").await;
        let one = fixture.save("one", Some(&full)).await;
        delete(fixture.store.as_ref(), MAP).await;
        fixture.save("two", Some(&one)).await;
        fixture.compact().await;
        fixture.edit("six").await;
        fixture
    }
}

fn verbs(listing: &Listing) -> Vec<(i64, Verb)> {
    listing.changes.iter().map(|change| (change.revision, change.verb)).collect()
}

#[tokio::test]
async fn the_archive_continues_the_live_history() {
    let fixture = Fixture::archived().await;
    let listing = fixture.list(|_| {}).await;
    assert_eq!(verbs(&listing), [(3, Verb::Update), (4, Verb::Update), (5, Verb::Delete), (6, Verb::Create)]);
    assert!(listing.coverage.iter().all(|coverage| coverage.exact) && !listing.truncated);
    assert_eq!(listing.changes[0].time.as_deref(), Some("1970-01-01T00:00:03Z"));
    assert!(listing.changes[0].diff.as_ref().unwrap().contains("-  k: two\n+  k: three\n"));
    let newest = fixture.list(|query| query.limit = 1).await;
    assert_eq!((verbs(&newest), newest.truncated), (vec![(6, Verb::Create)], true));
    assert_eq!(verbs(&fixture.list(|query| query.max_age = Some(3_600_000)).await), [(6, Verb::Create)]);
    for (point, value) in [
        (Point::Revision(3), "three"),
        (Point::Revision(6), "six"),
        (Point::Time(2999), "two"),
        (Point::Time(3000), "three"),
        (Point::Snapshot("full".to_owned()), "two"),
        (Point::BeforeDeletion, "four"),
    ] {
        assert_eq!(fixture.value("cm/a", point).await.unwrap(), value);
    }
    for point in [Point::Revision(1), Point::Time(1999)] {
        assert!(matches!(fixture.state(None, point).await, Err(Error::TooOld { .. })));
    }
    for point in [Point::Revision(7), Point::Time(i64::MAX)] {
        assert!(matches!(fixture.state(None, point).await, Err(Error::Future(_))));
    }
}

#[tokio::test]
async fn a_damaged_or_missing_file_is_named() {
    let fixture = Fixture::archived().await;
    let file = fixture.dir.path().join("one");
    let fails_with = async |cause: &str| {
        for point in [Point::Revision(3), Point::Time(3000), Point::BeforeDeletion] {
            let error = fixture.value("cm/a", point).await.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    };
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    fails_with("one is corrupt").await;
    let partial = fixture.list(|_| {}).await;
    assert_eq!((partial.changes.len(), partial.errors.len()), (1, 1));
    std::fs::remove_file(&file).unwrap();
    fails_with("one is missing").await;
}

#[tokio::test]
async fn between_snapshots_only_the_net_change_is_known() {
    let fixture = Fixture::new();
    fixture.edit("saved").await;
    fixture.save("full", None).await;
    fixture.edit("lost").await;
    delete(fixture.store.as_ref(), MAP).await;
    fixture.edit("new").await;
    fixture.compact().await;
    let listing = fixture.list(|_| {}).await;
    assert_eq!(verbs(&listing), [(2, Verb::Create), (4, Verb::Delete), (5, Verb::Create)]);
    assert_eq!((listing.changes[1].exact, listing.changes[1].previous_revision), (false, 2));
    let state = fixture.state(Some("cm/a"), Point::BeforeDeletion).await.unwrap();
    assert!(state.revision == 2 && state.warnings.concat().contains("were not archived"), "{state:?}");
    assert!(matches!(fixture.state(None, Point::Revision(3)).await, Err(Error::Gap { .. })));
}

#[tokio::test]
async fn a_namespace_is_read_as_it_was_before_it_began_to_terminate() {
    let fixture = Fixture::new();
    let (own, widget) = ("/registry/namespaces/shop", "/registry/example.com/widgets/shop/a");
    let crd_key = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
    let names = json!({"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": []});
    fixture.put(crd_key, &json!({"metadata": {"name": "widgets.example.com"}, "spec": spec})).await;
    let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    fixture.put(own, &namespace).await;
    fixture.put("/registry/events/shop/a", &json!({"metadata": {"name": "a"}})).await;
    let mut custom = object("Widget", "kept");
    fixture.put(widget, &custom).await;
    custom["status"] = json!({"ready": true});
    let intact = fixture.put(widget, &custom).await;
    assert!(matches!(fixture.state(None, Point::BeforeDeletion).await, Err(Error::NotDeleted(_))));
    namespace["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    fixture.put(own, &namespace).await;
    for key in [widget, own, crd_key] {
        delete(fixture.store.as_ref(), key).await;
    }
    let state = fixture.state(None, Point::BeforeDeletion).await.unwrap();
    let resources: Vec<&str> = state.objects.iter().map(|object| object.resource.as_str()).collect();
    assert_eq!((state.revision, resources), (intact, vec!["widgets", "namespaces"]));
    assert_eq!(fixture.value("wd/a", Point::BeforeDeletion).await.unwrap(), "kept");
    let shown =
        [(3, Verb::Create), (5, Verb::Create), (7, Verb::Terminate), (8, Verb::Delete), (9, Verb::Delete)];
    assert_eq!(verbs(&fixture.list(|_| {}).await), shown);
    assert_eq!(fixture.list(|query| query.all = true).await.changes.len(), 7);
}

#[tokio::test]
async fn a_secret_is_decrypted_with_the_key_of_its_time_and_hidden() {
    let (mut fixture, seal, path) = (Fixture::new(), SealKey::derived(b"ca"), "/registry/secrets/shop/a");
    for value in ["b2xk", "bmV3"] {
        let encryption = Encryption::from_the_beginning().unwrap();
        let keys = encryption.keys.iter().map(|key| (key.name.clone(), key.secret().unwrap()));
        let mut secret = object("Secret", value);
        secret["metadata"]["annotations"] = json!({"applied": value});
        let stored =
            Keys::new(keys, true).unwrap().encrypt(path.as_bytes(), secret.to_string().into()).unwrap();
        let sealed = Secrets { encryption, ..Secrets::new("token", None) }.sealed(&seal).unwrap();
        for (key, value) in [(secrets::KEY, sealed), (path, stored.into())] {
            fixture.store.put(PutRequest { key: key.into(), value, ..Default::default() }).await.unwrap();
        }
    }
    assert!(matches!(fixture.state(None, Point::Revision(3)).await, Err(Error::MissingKey(_))));
    assert_eq!(fixture.list(|_| {}).await.errors.len(), 1);
    fixture.credentials.seal = Some(Arc::new(seal));
    assert_eq!(fixture.value("secret/a", Point::Revision(3)).await.unwrap(), "b2xk");
    for shown in [false, true] {
        let text = format!("{:?}", fixture.list(|query| query.show_secrets = shown).await);
        assert_eq!(["b2xk", "bmV3", "*** (after)"].map(|part| text.contains(part)), [shown, shown, !shown]);
    }
}
