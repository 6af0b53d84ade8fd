//! I/O errors in real processes: a member goes on, or fails its probes, or ends, and says why.

use std::time::Duration;

use rustix::io::Errno;
use skiff_test_support::cluster::retry;
use skiff_test_support::pb::etcdserverpb::*;
use skiff_test_support::wait::{Poll, ensure, expect_contains};
use skiff_test_support::{Member, MemberOptions, Program, Scratch};

use crate::failing_disk::FailingDisk;

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
const PATIENCE: Duration = Duration::from_secs(60);
const EIO: &str = "Input/output error";

async fn start(mut options: MemberOptions) -> (Member, FailingDisk) {
    let disk = FailingDisk::new(&options.dir);
    options.environment.extend(disk.environment());
    let mut member = Member::new(options);
    member.start().unwrap();
    member.ready().await.unwrap();
    (member, disk)
}

fn single(scratch: &Scratch) -> MemberOptions {
    MemberOptions::single(Program::Skiff(SKIFF.into()), scratch.path())
}

async fn put(member: &Member, key: &str) {
    let request = PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() };
    let client = member.client();
    retry(|| client.put(request.clone())).await.unwrap_or_else(|e| panic!("{e}: {}", member.log_tail(20)));
}

async fn count(member: &Member) -> i64 {
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    member.client().range(all).await.unwrap().count
}

async fn errors(member: &Member) -> String {
    member.client().status(StatusRequest {}).await.unwrap().errors.join(" ")
}

async fn until(what: &str, member: &Member, mut attempt: impl AsyncFnMut() -> Result<(), String>) {
    let with_log = |state: String| std::fmt::from_fn(move |f| write!(f, "{state}\n{}", member.log_tail(20)));
    Poll::new(PATIENCE, Duration::from_millis(50))
        .until_async(what, async || attempt().await.map_err(with_log))
        .await;
}

/// Waits until every probe fails for EIO, or until every one passes.
async fn probes(member: &Member, failing: bool) {
    for path in ["/livez", "/readyz?exclude=linearizable_read", "/health"] {
        until(path, member, async || {
            let (status, body) = member.get(path).unwrap();
            let body = String::from_utf8_lossy(&body);
            let holds = match failing {
                true => status.contains("503") && body.contains(EIO),
                false => status.contains("200"),
            };
            ensure(holds, format_args!("{status}: {body}"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_eio_of_the_state_ends_the_member_with_the_reason_and_loses_nothing() {
    let scratch = Scratch::new("state-eio");
    let (mut member, disk) = start(single(&scratch)).await;
    // Flushes, the manifest, and a compaction.
    let all = [
        ("sync", ".sst"),
        ("write", ".sst"),
        ("sync", "MANIFEST"),
        ("write", "MANIFEST"),
        ("sync", ".sst rocksdb:low"),
    ];
    for (round, calls) in (1..).zip(all) {
        // A table with the same keys as the next, to be compacted with it.
        put(&member, "again").await;
        member.client().defragment(DefragmentRequest {}).await.unwrap();
        put(&member, &format!("k{round}")).await;
        disk.fail(calls, Errno::IO, true);
        assert!(member.client().defragment(DefragmentRequest {}).await.is_err(), "{calls:?}");
        // Although nobody writes.
        assert_eq!(member.wait_exit(PATIENCE).await.unwrap().code(), Some(1), "{calls:?}");
        assert!(member.log_tail(1).contains(EIO), "{calls:?}: {}", member.log_tail(10));
        member.start().unwrap();
        member.ready().await.unwrap();
        assert_eq!((count(&member).await, errors(&member).await), (round, String::new()), "{calls:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_enospc_of_the_state_passes() {
    let scratch = Scratch::new("state-enospc");
    let (member, disk) = start(single(&scratch)).await;
    put(&member, "k1").await;
    disk.fail(("write", ".sst"), Errno::NOSPC, false);
    assert!(member.client().defragment(DefragmentRequest {}).await.is_err());
    assert!(member.get("/livez").unwrap().0.contains("200"));
    disk.mend();
    put(&member, "k2").await;
    probes(&member, false).await;
    member.client().defragment(DefragmentRequest {}).await.unwrap();
    assert_eq!(count(&member).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_log_fails_the_probes_until_it_is_well() {
    let scratch = Scratch::new("log-eio");
    let (mut member, disk) = start(single(&scratch)).await;
    disk.fail(("sync", ".wal"), Errno::IO, true);
    put(&member, "k1").await;

    disk.fail(("sync", "/member/wal"), Errno::IO, false);
    let request = PutRequest { key: "unknown".into(), ..Default::default() };
    assert!(member.client().with_deadline(Duration::from_secs(1)).put(request).await.is_err());
    probes(&member, true).await;
    let told = errors(&member).await;
    assert!(told.contains(EIO) && !told.contains("NOSPACE"), "{told}");
    disk.mend();
    probes(&member, false).await;
    put(&member, "k2").await;
    member.kill();
    member.start().unwrap();
    member.ready().await.unwrap();
    assert_eq!(count(&member).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metadata_is_written_again() {
    let scratch = Scratch::new("metadata-eio");
    let (member, disk) = start(single(&scratch).flag("--strict-reconfig-check=false")).await;
    let peer_ur_ls = vec![format!("http://127.0.0.1:{}", skiff_test_support::ports::free_port())];
    let added = member.client().member_add(MemberAddRequest { peer_ur_ls, is_learner: true }).await.unwrap();
    let id = added.member.unwrap().id;
    disk.fail(("rename", "/member/metadata"), Errno::IO, false);
    member.client().member_remove(MemberRemoveRequest { id }).await.unwrap();
    until("the error is logged", &member, async || ensure(member.log_tail(50).contains(EIO), "it is not"))
        .await;
    put(&member, "k").await;
    disk.mend();
    let metadata = member.data_dir().join("member/metadata");
    let is_recorded =
        async || expect_contains(&std::fs::read_to_string(&metadata).unwrap(), &format!("{id:016x}"));
    until("the removal is recorded", &member, is_recorded).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kine_fills_another_replica_and_fails_its_probes_while_it_cannot() {
    let scratch = Scratch::new("replica-eio");
    let dir = scratch.path().display();
    let kine = Program::Kine { binary: SKIFF.into(), endpoint: format!("sqlite://{dir}/state.db") };
    let options = MemberOptions::single(kine, scratch.path()).flag(&format!("--replica-dir={dir}/local"));
    let (member, disk) = start(options).await;
    put(&member, "k1").await;
    disk.fail(("sync", "/local/replica/"), Errno::IO, false);
    assert!(member.client().defragment(DefragmentRequest {}).await.is_err());
    probes(&member, true).await;
    assert!(errors(&member).await.contains(EIO));
    disk.mend();
    probes(&member, false).await;
    put(&member, "k2").await;
    assert_eq!((count(&member).await, errors(&member).await), (2, String::new()));
}
