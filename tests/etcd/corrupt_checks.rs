//! A member whose state was changed behind its back is found: before it serves, by the comparison of
//! the newest states, and by the comparison at compactions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::engine::{Batch, Cf, Engine};
use skiff_store::pb::mvccpb::KeyValue;
use skiff_test_support::cluster::retry;
use skiff_test_support::pb::etcdserverpb::*;
use skiff_test_support::wait::{Poll, expect_contains};
use skiff_test_support::{Cluster, ClusterOptions, Member, Program, Scratch};
use tonic::Code;

const PATIENCE: Duration = Duration::from_secs(60);

fn subject() -> Program {
    Program::subject(env!("CARGO_BIN_EXE_skiff"))
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() }
}

/// The database that holds the state of a stopped member.
fn database(data: &Path) -> PathBuf {
    let state = data.join("member").join("state");
    let current = std::fs::read_to_string(state.join("CURRENT")).expect("the state has a database");
    state.join(current.lines().nth(1).expect("its name"))
}

/// Changes the value of the newest version of a key in a stopped member's database, with right checksums.
fn alter(data: &Path, key: &str) {
    let engine = RocksEngine::open(&database(data), &RocksOptions::default()).expect("the database opens");
    let mut altered = Batch::default();
    {
        let snapshot = engine.snapshot();
        let mut cursor = snapshot.cursor(Cf::Kv, false);
        cursor.seek(&[]).expect("a cursor");
        while cursor.valid() {
            if let Ok(mut pair) = KeyValue::decode(cursor.value())
                && pair.key == key
            {
                pair.value = "something else".into();
                altered.put(Cf::Kv, cursor.key().to_vec(), pair.encode_to_vec());
            }
            cursor.next().expect("a step");
        }
    }
    assert!(!altered.ops.is_empty(), "{key} is not there");
    engine.write(altered).expect("a write");
    engine.flush().expect("a flush");
}

async fn id_of(member: &Member) -> u64 {
    let client = member.client();
    let status = retry(|| client.status(StatusRequest {})).await.expect("a status");
    status.header.expect("a header").member_id
}

/// What a GET of `path` answers, head and body.
fn http(member: &Member, path: &str) -> String {
    let mut stream = TcpStream::connect(member.address()).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(15))).expect("a time-out");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

/// Three members with these flags, one of which, a follower, was altered while it was stopped.
async fn one_altered(scratch: &Scratch, flags: &[&str]) -> (Cluster, usize, u64) {
    let mut options = ClusterOptions::three(subject());
    for flag in flags {
        options = options.flag(flag);
    }
    let mut cluster = Cluster::start(options, scratch.path()).await.expect("the cluster starts");
    let client = cluster.members[0].client();
    for index in 0..50 {
        retry(|| client.put(put(&format!("k{index}"), "v"))).await.expect("a write");
    }
    cluster.check_hashes().await.expect("all members hold the same state");
    let victim = (cluster.leader().await.expect("a leader") + 1) % 3;
    let id = id_of(&cluster.members[victim]).await;
    cluster.members[victim].stop().await.expect("it stops");
    alter(&cluster.members[victim].data_dir(), "k7");
    (cluster, victim, id)
}

async fn alarms(cluster: &Cluster, through: usize) -> Vec<(u64, i32)> {
    let client = cluster.members[through].client();
    Poll::new(PATIENCE, Duration::from_millis(50))
        .until_async("an alarm is raised", async || {
            let list = AlarmRequest { action: alarm_request::AlarmAction::Get as i32, ..Default::default() };
            match client.alarm(list).await {
                Ok(listed) if !listed.alarms.is_empty() => {
                    Ok(listed.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect())
                }
                other => Err(format!("{other:?}")),
            }
        })
        .await
}

/// CORRUPT is raised: nothing is written any more, and health says why.
async fn refuses_changes(cluster: &Cluster, through: usize) {
    let member = &cluster.members[through];
    let refused = member.client().put(put("after", "v")).await.expect_err("refused");
    assert_eq!((refused.code(), refused.message()), (Code::DataLoss, "etcdserver: corrupt cluster"));
    let health = http(member, "/health");
    assert!(health.starts_with("HTTP/1.1 503") && health.contains("ALARM CORRUPT"), "{health}");
    let ready = http(member, "/readyz");
    assert!(ready.starts_with("HTTP/1.1 503"), "{ready}");
    assert!(ready.contains("[-]data_corruption failed: alarm activated: CORRUPT"), "{ready}");
    assert!(http(member, "/livez").starts_with("HTTP/1.1 200"));
    let read = RangeRequest { key: "k1".into(), ..Default::default() };
    assert_eq!(member.client().range(read).await.expect("reads go on").count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_altered_member_refuses_to_start_where_it_is_asked_to_check() {
    if subject().is_etcd() {
        return;
    }
    let scratch = Scratch::new("corrupt-initial");
    let (mut cluster, victim, id) =
        one_altered(&scratch, &["--feature-gates=InitialCorruptCheck=true"]).await;
    let other = (victim + 1) % 3;
    cluster.members[victim].clear_log();
    cluster.start_member(victim).expect("the process starts");
    let status = cluster.members[victim].wait_exit(PATIENCE).await.expect("it ends");
    assert!(!status.success());
    let log = cluster.members[victim].log_tail(20);
    assert!(log.contains(&format!("{id:x} found data inconsistency with peers")), "{log}");
    // A member whose data are right passes.
    cluster.members[other].stop().await.expect("it stops");
    cluster.start_member(other).expect("it starts");
    Poll::new(PATIENCE, Duration::from_millis(20))
        .until_async("the check has passed", async || {
            expect_contains(&cluster.members[other].log_tail(200), "initial corruption checking passed")
        })
        .await;
    cluster.members[other].ready().await.expect("it serves");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_altered_member_is_found_by_the_periodic_comparison() {
    if subject().is_etcd() {
        return;
    }
    let scratch = Scratch::new("corrupt-periodic");
    let (mut cluster, victim, id) = one_altered(&scratch, &["--corrupt-check-time=1s"]).await;
    cluster.restart_member(victim).await.expect("it starts: nothing was checked");
    let other = (victim + 1) % 3;
    let raised = alarms(&cluster, other).await;
    assert_eq!(raised.len(), 1, "{raised:?}");
    // Only the leader's word stands against the follower's: should the altered one have come to lead,
    // another is named, as with etcd.
    let leads = cluster.leader().await.expect("a leader") == victim;
    assert!(raised[0] == (id, AlarmType::Corrupt as i32) || leads, "{raised:?}, not {id}");
    refuses_changes(&cluster, other).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_altered_member_is_found_at_a_compaction() {
    if subject().is_etcd() {
        return;
    }
    let scratch = Scratch::new("corrupt-compaction");
    let flags = ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"];
    let (mut cluster, victim, id) = one_altered(&scratch, &flags).await;
    cluster.restart_member(victim).await.expect("it starts: nothing was checked");
    let other = (victim + 1) % 3;
    let client = cluster.members[other].client();
    client.compact(CompactionRequest { revision: 40, physical: true }).await.expect("a compaction");
    // The majority decides, whoever leads.
    assert_eq!(alarms(&cluster, other).await, [(id, AlarmType::Corrupt as i32)]);
    refuses_changes(&cluster, other).await;
    // An operator repairs it: a new member in its place, then the alarm is ended.
    let end = AlarmRequest {
        action: alarm_request::AlarmAction::Deactivate as i32,
        member_id: id,
        alarm: AlarmType::Corrupt as i32,
    };
    cluster.members[victim].kill();
    retry(|| client.member_remove(MemberRemoveRequest { id })).await.expect("it is removed");
    cluster.members.remove(victim);
    client.alarm(end).await.expect("the alarm is ended");
    let (fresh, _) = cluster.add_member(0, false).await.expect("a new one is added");
    cluster.restart_member(fresh).await.expect("it starts");
    retry(|| client.put(put("after", "v"))).await.expect("writes go on");
    cluster.check_hashes().await.expect("all members hold the same state");
}
