//! Disks that are really full: on small file systems in memory, in a child process that may mount them.
//! A member waits for room, says so, and goes on by itself; its process never ends for it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use skiff_test_support::cluster::retry;
use skiff_test_support::disk::{free, leave_free};
use skiff_test_support::needs::{Need, require};
use skiff_test_support::pb::etcdserverpb::*;
use skiff_test_support::tools::Finished;
use skiff_test_support::wait::{Poll, expect_that};
use skiff_test_support::{Client, Cluster, ClusterOptions, Member, Program, Rng, Scratch};
use tonic::Code;

const PATIENCE: Duration = Duration::from_secs(90);
/// Where the child finds its folder.
const DIR: &str = "SKIFF_TEST_SMALL_DISK";
const MIB: usize = 1 << 20;
/// Bytes of a value that no compression makes smaller.
const VALUE: usize = 100 << 10;

fn subject() -> Program {
    Program::subject(env!("CARGO_BIN_EXE_skiff"))
}

/// Runs another test of this file in a child of its own mounts, with `member`'s data on `mib` MiB.
fn in_a_child(test: &str, member: &str, mib: usize) {
    if subject().is_etcd() {
        return;
    }
    require(Need::UserNamespaces);
    let scratch = Scratch::new("full-disk");
    let data = scratch.path().join(member).join("data");
    fs::create_dir_all(&data).expect("a folder");
    let script =
        format!("mount -t tmpfs -o size={mib}m tmpfs '{}' && exec timeout 400 \"$0\" \"$@\"", data.display());
    let mut child = Command::new("unshare");
    child.args(["--map-root-user", "--mount", "sh", "-c", &script]);
    child.arg(std::env::current_exe().expect("this program"));
    child
        .args(["--exact", "--ignored", "--nocapture", &format!("full_disk::{test}")])
        .env(DIR, scratch.path());
    let said = Finished::from(child.output().expect("unshare starts")).ok();
    assert!(said.contains("running 1 test"), "there is no test {test}:\n{said}");
}

fn child_dir() -> Option<PathBuf> {
    std::env::var_os(DIR).map(PathBuf::from)
}

fn put(key: String, value: Vec<u8>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn noise(rng: &mut Rng) -> Vec<u8> {
    rng.bytes(VALUE)
}

/// Puts so many values, some at a time: those may share an entry of the log.
async fn fill(client: &Client, name: &str, count: usize, at_once: usize) {
    let mut rng = Rng::new(count as u64);
    for from in (0..count).step_by(at_once) {
        let some = (from..count.min(from + at_once)).map(|index| {
            let request = put(format!("{name}{index}"), noise(&mut rng));
            async move { retry(|| client.put(request.clone())).await.expect("a write") }
        });
        futures::future::join_all(some.collect::<Vec<_>>()).await;
    }
}

async fn errors(member: &Member) -> Vec<String> {
    match member.client().with_deadline(Duration::from_secs(5)).status(StatusRequest {}).await {
        Ok(status) => status.errors,
        Err(_) => Vec::new(),
    }
}

/// The name of the first file of the log in a data folder.
fn first_of_log(data: &Path) -> Option<String> {
    let files = fs::read_dir(data.join("member/wal")).expect("the log");
    let names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
    names.filter(|name| name.len() == "0000000000000001.wal".len() && name.ends_with(".wal")).min()
}

/// Waits until a member that must go on running meets a condition.
async fn until<F: Future<Output = Result<(), String>>>(
    what: &str,
    member: &mut Member,
    met: impl Fn(Client) -> F,
) {
    Poll::new(PATIENCE, Duration::from_millis(50))
        .until_async(what, async || {
            if let Some(status) = member.exited().expect("it can be asked") {
                panic!("it ended with {status} while waiting until {what}: {}", member.log_tail(20));
            }
            let met = met(member.client().with_deadline(Duration::from_secs(5))).await;
            met.map_err(|state| format!("{state}\n{}", member.log_tail(30)))
        })
        .await;
}

async fn says(client: Client, text: &str) -> Result<(), String> {
    let status = client.status(StatusRequest {}).await.map_err(|error| error.to_string())?;
    expect_that(status.errors, |errors| errors.iter().any(|error| error.contains(text))).map(drop)
}

#[test]
fn a_member_waits_for_room_for_a_snapshot() {
    in_a_child("a_snapshot_that_does_not_fit", "m3", 600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by a_member_waits_for_room_for_a_snapshot"]
async fn a_snapshot_that_does_not_fit() {
    let Some(dir) = child_dir() else { return };
    let options = ClusterOptions::three(subject()).flag("--snapshot-catchup-entries=10");
    let mut cluster = Cluster::start(options, &dir).await.expect("the cluster starts");
    let client = cluster.members[0].client();
    retry(|| client.put(put("before".to_owned(), b"v".to_vec()))).await.expect("a write");
    cluster.check_hashes().await.expect("all have it");
    cluster.members[2].stop().await.expect("it stops");

    // More than two flushes, with hundreds of entries in between: the first file of the follower's log goes,
    // and it shall lead.
    let whole = [0, 1].map(|number: usize| first_of_log(&cluster.members[number].data_dir()));
    fill(&client, "k", 1400, 1).await;
    let leader = cluster.leader().await.expect("a leader");
    let follower = 1 - leader;
    let log = cluster.members[follower].data_dir();
    let is_cut =
        |_| std::future::ready(expect_that(first_of_log(&log), |first| *first != whole[follower]).map(drop));
    until("the follower cuts its log", &mut cluster.members[follower], is_cut).await;
    let status = cluster.members[follower].client().status(StatusRequest {}).await.expect("a status");
    let target_id = status.header.expect("a header").member_id;
    let moved = cluster.members[leader].client();
    retry(|| moved.move_leader(MoveLeaderRequest { target_id })).await.expect("it hands over");

    let data = cluster.members[2].data_dir();
    let filler = leave_free(&data, 90 * MIB).expect("a filler");
    cluster.start_member(2).expect("it starts");
    let pid = cluster.members[2].pid();
    let late = &mut cluster.members[2];
    until("the member says what it lacks", late, |client| async move {
        says(client, "failed to receive a snapshot: no space left on device").await
    })
    .await;
    assert!(free(&data).expect("a size") > 64 * MIB, "what does not fit is not begun");
    let old = RangeRequest { key: "before".into(), serializable: true, ..Default::default() };
    match late.client().range(old).await {
        Ok(answer) => assert_eq!(answer.count, 1, "its state is readable"),
        // Its log may end with an entry of which only the snapshot tells whether it was committed: until
        // then it does not show a state that might go back.
        Err(error) => assert_eq!(error.code(), Code::Unavailable, "{error}"),
    }
    // The others are not held up by it.
    retry(|| client.put(put("meanwhile".to_owned(), b"v".to_vec()))).await.expect("a write");

    fs::remove_file(filler).expect("room is made");
    cluster.check_hashes().await.expect("it catches up, and all members hold the same state");
    assert_eq!(cluster.members[2].pid(), pid, "the same process");
    let all_said = errors(&cluster.members[2]).await;
    assert!(all_said.is_empty(), "{all_said:?}");
}

#[test]
fn a_snapshot_leaves_a_member_its_disk() {
    in_a_child("a_snapshot_without_room", "m1", 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by a_snapshot_leaves_a_member_its_disk"]
async fn a_snapshot_without_room() {
    let Some(dir) = child_dir() else { return };
    let mut options = ClusterOptions::three(subject());
    options.size = 1;
    let cluster = Cluster::start(options, &dir).await.expect("it starts");
    let client = cluster.members[0].client();
    fill(&client, "k", 400, 8).await;
    let save =
        || client.collect::<_, SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", SnapshotRequest {});
    let filler = leave_free(&cluster.members[0].data_dir(), 120 * MIB).expect("a filler");
    let refused = save().await.expect_err("there is no room");
    assert!(refused.message().contains("MiB available"), "{refused}");
    client.put(put("after".to_owned(), b"v".to_vec())).await.expect("a write");
    assert!(errors(&cluster.members[0]).await.is_empty(), "no alarm");
    fs::remove_file(filler).expect("room is made");
    let bytes: usize = save().await.expect("a snapshot").iter().map(|part| part.blob.len()).sum();
    assert!(bytes > 400 * VALUE);
}

#[test]
fn a_full_disk_refuses_writes_until_there_is_room() {
    in_a_child("a_disk_that_runs_full", "m1", 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by a_full_disk_refuses_writes_until_there_is_room"]
async fn a_disk_that_runs_full() {
    let Some(dir) = child_dir() else { return };
    let mut options = ClusterOptions::three(subject());
    options.size = 1;
    let mut cluster = Cluster::start(options, &dir).await.expect("it starts");
    let member = &mut cluster.members[0];
    let client = member.client();
    fill(&client, "before", 30, 8).await;
    let data = member.data_dir();
    let filler = leave_free(&data, 0).expect("a filler");
    until("the alarm is raised", member, |client| async move { says(client, "alarm:NOSPACE").await }).await;
    let refused = client.put(put("refused".to_owned(), noise(&mut Rng::new(1)))).await.expect_err("refused");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    // What is still let through fails for want of room, or succeeds, and ends nothing.
    for index in 0..200 {
        let key = format!("before{}", index % 30);
        let _ = client.delete_range(DeleteRangeRequest { key: key.into(), ..Default::default() }).await;
    }
    let copied =
        client.collect::<_, SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", SnapshotRequest {});
    let _ = copied.await;
    let _ = client.defragment(DefragmentRequest {}).await;
    let read = RangeRequest { key: "nothing".into(), serializable: true, ..Default::default() };
    client.range(read).await.expect("reads go on");

    fs::remove_file(filler).expect("room is made");
    until("the alarm ends", member, |client| async move {
        let status = client.status(StatusRequest {}).await.map_err(|error| error.to_string())?;
        expect_that(status.errors, Vec::is_empty).map(drop)
    })
    .await;
    fill(&client, "after", 30, 8).await;
    cluster.members[0].kill();
    cluster.restart_member(0).await.expect("it starts again");
    let all = RangeRequest {
        key: "after".into(),
        range_end: "aftes".into(),
        count_only: true,
        ..Default::default()
    };
    assert_eq!(cluster.members[0].client().range(all).await.expect("a read").count, 30);
}
