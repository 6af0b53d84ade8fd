//! From etcd to skiff and back, by snapshots: whatever a client can ask is answered as before the move.

mod history;
mod told;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use skiff_store::SnapshotSpec;
use skiff_store::bbolt::{self, Database};
use skiff_store::engine::mem::MemEngine;
use skiff_store::etcd_snapshot;
use skiff_store::mvcc::{Filler, Mvcc, MvccConfig, Version};
use skiff_store::pb::skiff::v1::StoredState;
use skiff_test_support::pb::etcdserverpb::*;
use skiff_test_support::tools::{Finished, etcdctl, oracle};
use skiff_test_support::{Member, MemberOptions, Program, Rng, Scratch};

use history::{fill, login};
use told::{assert_same, events, everything, goes_on, hashes, told};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
/// Hashing as cheap as bcrypt allows.
const CHEAP: &str = "--bcrypt-cost=4";
const PATIENCE: Duration = Duration::from_secs(60);

fn skiff() -> Program {
    Program::Skiff(SKIFF.into())
}

/// The tool for files: ours, or etcd's own.
fn util(program: &Program, args: &[&str]) -> Finished {
    let mut command = match program {
        Program::Skiff(path) | Program::Kine { binary: path, .. } => {
            let mut command = Command::new(path);
            command.args(["etcd", "util"]);
            command
        }
        Program::Etcd(_) => Command::new(oracle().etcdutl),
    };
    command.args(args).stdin(Stdio::null()).output().expect("it runs").into()
}

fn status(program: &Program, file: &Path) -> Value {
    let answer = util(program, &["snapshot", "status", path(file), "-w", "json"]).ok();
    let mut answer: Value = serde_json::from_str(&answer).expect("JSON");
    // Newer etcds name the version of the format, where there is one.
    answer.as_object_mut().expect("an object").remove("version");
    answer
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a path of text")
}

async fn started(program: Program, dir: &Path) -> Member {
    let of_kine = program.is_kine();
    let options = MemberOptions::single(program, dir);
    let mut member = Member::new(if of_kine { options } else { options.flag(CHEAP) });
    member.start().expect("it starts");
    member.ready().await.expect("it answers");
    member
}

/// A member made of a snapshot, and started.
async fn restored(program: Program, dir: &Path, file: &Path, more: &[&str]) -> Member {
    let options = MemberOptions::single(program.clone(), dir).flag(CHEAP);
    fs::create_dir_all(dir).expect("a directory");
    let data = dir.join("data");
    let urls = format!("http://127.0.0.1:{}", options.peer_port);
    let mut args =
        vec!["snapshot", "restore", path(file), "--data-dir", path(&data), "--name", &options.name];
    args.extend(["--initial-cluster", &options.initial_cluster, "--initial-advertise-peer-urls", &urls]);
    args.extend(more);
    util(&program, &args).ok();
    let mut member = Member::new(options);
    member.start().expect("it starts");
    member.ready().await.expect("it answers");
    member
}

/// What etcd's own client saves of a member.
async fn saved(member: &Member, file: &Path) {
    let args = ["--user=root:secret", "snapshot", "save", path(file)];
    etcdctl(&oracle().etcdctl, &member.address(), &args, None).await.expect("it ends").ok();
}

/// What a file holds of the state. Left out are the buckets of the cluster and its log, which
/// are why `snapshot status` tells another hash and count for the same data elsewhere.
fn state_in(file: &Path) -> BTreeMap<(&'static str, Bytes), Bytes> {
    let len = fs::metadata(file).expect("a file").len() - 32;
    let database = Database::open(File::open(file).expect("a file"), len).expect("a database");
    let mut found = BTreeMap::new();
    for name in ["alarm", "auth", "authRoles", "authUsers", "key", "lease"] {
        let bucket = database.bucket(name.as_bytes()).expect("buckets").expect("a bucket");
        let mut entries = database.cursor(&bucket).expect("a bucket");
        while let Some(item) = entries.next().expect("an entry") {
            let bbolt::Value::Bytes(value) = item.value else { panic!("a bucket in {name}") };
            found.insert((name, item.key), value);
        }
    }
    found
}

fn seed() -> u64 {
    let seed = Rng::seed_from_env("SKIFF_SNAPSHOT_SEED");
    println!("SKIFF_SNAPSHOT_SEED={seed}");
    seed
}

/// Both tools must say the same of a file.
fn check_status(file: &Path, revision: i64) {
    let found = status(&Program::oracle(), file);
    assert_eq!(found, status(&skiff(), file));
    assert_eq!(found["revision"], revision);
    assert_eq!(found["totalSize"], fs::metadata(file).expect("a file").len() - 32);
}

#[tokio::test(flavor = "multi_thread")]
async fn from_etcd_and_back() {
    let (scratch, seed) = (Scratch::new("from-etcd"), seed());
    let dir = |name: &str| scratch.path().join(name);
    let etcd = started(Program::oracle(), &dir("etcd")).await;
    let client = fill(&etcd, seed).await;
    let before = told(&client).await;
    let hashes_before = hashes(&client, &before).await;
    saved(&etcd, &dir("of-etcd")).await;
    check_status(&dir("of-etcd"), before.revision);
    util(&skiff(), &["verify", path(&dir("of-etcd"))]).ok();

    let mut ours = restored(skiff(), &dir("ours"), &dir("of-etcd"), &[]).await;
    let client = login(&ours.client(), "root", "secret").await;
    assert_same(&told(&client).await, &before, seed);
    saved(&ours, &dir("of-ours")).await;
    goes_on(&client, &before).await;
    ours.stop().await.expect("it stops");

    check_status(&dir("of-ours"), before.revision);
    let (of_etcd, of_ours) = (state_in(&dir("of-etcd")), state_in(&dir("of-ours")));
    for (entry, value) in &of_etcd {
        assert_eq!(of_ours.get(entry), Some(value), "seed {seed}: {entry:?}");
    }
    assert_eq!(of_ours.len(), of_etcd.len(), "seed {seed}");
    let again = restored(Program::oracle(), &dir("again"), &dir("of-ours"), &[]).await;
    let client = login(&again.client(), "root", "secret").await;
    assert_same(&told(&client).await, &before, seed);
    assert_eq!(hashes(&client, &before).await, hashes_before, "seed {seed}");
    goes_on(&client, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_etcd_and_back() {
    let (scratch, seed) = (Scratch::new("to-etcd"), seed());
    let dir = |name: &str| scratch.path().join(name);
    let mut ours = started(skiff(), &dir("ours")).await;
    let before = told(&fill(&ours, seed).await).await;
    ours.stop().await.expect("it stops");

    let file = dir("file");
    util(&skiff(), &["snapshot", "export", path(&ours.data_dir()), path(&file)]).ok();
    check_status(&file, before.revision);
    let mut etcd = restored(Program::oracle(), &dir("etcd"), &file, &[]).await;
    let client = login(&etcd.client(), "root", "secret").await;
    assert_same(&told(&client).await, &before, seed);
    // Its database as it lies there has no checksum.
    etcd.stop().await.expect("it stops");
    let database = etcd.data_dir().join("member/snap/db");
    let refused = util(&skiff(), &["snapshot", "status", path(&database)]);
    assert!(refused.code == 1 && refused.stderr.contains("--skip-hash-check"), "{}", refused.stderr);

    let again = restored(skiff(), &dir("again"), &database, &["--skip-hash-check"]).await;
    let client = login(&again.client(), "root", "secret").await;
    assert_same(&told(&client).await, &before, seed);
    goes_on(&client, &before).await;
}

/// A database gives what etcd starts from.
#[tokio::test(flavor = "multi_thread")]
async fn from_a_database_to_etcd() {
    let (scratch, seed) = (Scratch::new("sqlite-to-etcd"), seed());
    let dir = |name: &str| scratch.path().join(name);
    let endpoint = format!("sqlite://{}", path(&dir("state.db")));
    let kine = started(Program::Kine { binary: SKIFF.into(), endpoint }, &dir("kine")).await;
    let client = fill(&kine, seed).await;
    let before = told(&client).await;
    saved(&kine, &dir("file")).await;
    check_status(&dir("file"), before.revision);
    let etcd = restored(Program::oracle(), &dir("etcd"), &dir("file"), &[]).await;
    let client = login(&etcd.client(), "root", "secret").await;
    assert_same(&told(&client).await, &before, seed);
    goes_on(&client, &before).await;
}

/// A snapshot at revision 9 of a store whose last change was at 2.
fn with_idle_revisions(file: &Path) {
    let engine = Arc::new(MemEngine::new());
    let mut filler = Filler::new(engine.clone()).expect("an engine");
    let kv = skiff_store::pb::mvccpb::KeyValue {
        key: "k".into(),
        value: "v".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease: 0,
    };
    filler.version(&Version { kv, sub: 0, deleted: false }).expect("a version");
    filler.fresh_state(StoredState { revision: 9, compact_revision: -1, sparse: true, ..Default::default() });
    filler.finish().expect("a state");
    let mvcc = Mvcc::open(engine, MvccConfig::default()).expect("a store");
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(file).expect("a file");
    etcd_snapshot::write(&mvcc, file, &SnapshotSpec::default()).expect("a snapshot");
}

/// Or it would give revisions out a second time.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_counts_on_from_a_revision_without_a_change() {
    let scratch = Scratch::new("idle");
    let dir = |name: &str| scratch.path().join(name);
    with_idle_revisions(&dir("file"));
    check_status(&dir("file"), 9);
    let etcd = restored(Program::oracle(), &dir("etcd"), &dir("file"), &[]).await;
    let put = || PutRequest { key: "k".into(), ..Default::default() };
    let next = etcd.client().put(put()).await.expect("a put").header.expect("a header").revision;
    assert_eq!(next, 10);
    // Nobody hears of what stands there in place of a change.
    let seen = events(&etcd.client(), 2, 10).await;
    assert_eq!(
        seen.iter().map(|event| event.kv.as_ref().expect("a pair").mod_revision).collect::<Vec<_>>(),
        [2, 10]
    );
    saved(&etcd, &dir("of-etcd")).await;
    let ours = restored(skiff(), &dir("ours"), &dir("of-etcd"), &[]).await;
    let found = ours.client().range(everything(0)).await.expect("a read");
    assert_eq!((found.count, found.header.expect("a header").revision), (1, 10));
    assert_eq!(events(&ours.client(), 2, 10).await, seen);
    let next = ours.client().put(put()).await.expect("a put").header.expect("a header").revision;
    assert_eq!(next, 11);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_stores_and_raised_revisions_move_too() {
    let scratch = Scratch::new("etcd-empty");
    let dir = |name: &str| scratch.path().join(name);
    let etcd = started(Program::oracle(), &dir("etcd")).await;
    let empty = dir("empty");
    let save = ["snapshot", "save", path(&empty)];
    etcdctl(&oracle().etcdctl, &etcd.address(), &save, None).await.expect("it ends").ok();
    let bump = ["--bump-revision=1000", "--mark-compacted"];
    let mut ours = restored(skiff(), &dir("ours"), &empty, &bump).await;
    let found = ours.client().range(everything(0)).await.expect("a read");
    assert_eq!((found.count, found.header.expect("a header").revision), (0, 1001));
    ours.stop().await.expect("it stops");

    util(&skiff(), &["snapshot", "export", path(&ours.data_dir()), path(&dir("file"))]).ok();
    let again = restored(Program::oracle(), &dir("again"), &dir("file"), &[]).await;
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let revision = again.client().put(put).await.expect("a put").header.expect("a header").revision;
    assert_eq!(revision, 1002);

    // etcd's own tool leaves something there to raise the revision.
    let raised = restored(Program::oracle(), &dir("raised"), &empty, &bump).await;
    saved(&raised, &dir("of-raised")).await;
    let revision = async |member: &Member| {
        let found = member.client().range(everything(0)).await.expect("a read");
        assert_eq!(found.count, 0);
        found.header.expect("a header").revision
    };
    let there = revision(&raised).await;
    assert!(there >= 1000, "it was not raised: {there}");
    let ours = restored(skiff(), &dir("ours-raised"), &dir("of-raised"), &[]).await;
    assert_eq!(revision(&ours).await, there);
}

#[test]
fn an_export_is_whole_or_not_there() {
    let scratch = Scratch::new("etcd-half");
    let file = scratch.path().join("file");
    let source = scratch.path().join("no snapshot");
    fs::write(&source, "nothing").expect("a file");
    for args in [
        &["snapshot", "export", path(&source), path(&file)][..],
        &["snapshot", "export", "/nonexistent", "x"],
    ] {
        assert_eq!(util(&skiff(), args).code, 1, "{args:?}");
    }
    for args in [
        &["snapshot", "export", path(&source)][..],
        &["snapshot", "export", path(&source), path(scratch.path())],
    ] {
        let done = util(&skiff(), args);
        assert_ne!(done.code, 0, "{args:?}");
    }
    let left: Vec<_> = fs::read_dir(scratch.path()).expect("a directory").collect();
    assert_eq!(left.len(), 1, "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_warns_of_objects_that_another_api_server_has_encrypted() {
    let scratch = Scratch::new("encrypted");
    let dir = |name: &str| scratch.path().join(name);
    let mut old = started(skiff(), &dir("old")).await;
    let encrypted = "k8s:enc:aescbc:v1:aescbckey:noise";
    for (name, value) in [("a", "k8s\0plain"), ("b", encrypted), ("c", encrypted)] {
        let key = format!("/registry/secrets/default/{name}").into();
        old.client().put(PutRequest { key, value: value.into(), ..Default::default() }).await.expect("a put");
    }
    old.stop().await.expect("it stops");
    util(&skiff(), &["snapshot", "export", path(&old.data_dir()), path(&dir("file"))]).ok();
    fs::write(dir("config.yaml"), "node-name: n1\nnode-ip: 127.0.0.1\n").expect("a file");
    let mut restore = Command::new(SKIFF);
    restore.args(["etcd-snapshot", "restore", &format!("file://{}", path(&dir("file")))]);
    restore.args(["--config", path(&dir("config.yaml")), "--data-dir", path(&dir("data"))]);
    let said = Finished::from(restore.stdin(Stdio::null()).output().expect("it runs")).ok();
    let warning =
        "encrypted with a key that is not restored: 2 in all, the first is /registry/secrets/default/b.";
    assert!(said.contains(warning), "{said}");
}
