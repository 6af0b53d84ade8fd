//! Clients of the Kubernetes API that work on the same objects while servers are killed: no change is lost,
//! nobody misses one or hears of it twice, and nobody sees time go back.
//!
//! Every change of an object counts its `total` up by one, and a field of its writer too. Lost changes would show as a
//! total that is too low, missed or repeated events as totals that do not follow each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::BodyExt;
use rustls::ClientConfig;
use serde_json::{Value, json};
use skiff_test_support::http::{Asked, ask, open};
use skiff_test_support::wait::{Poll, expect_that};
use skiff_test_support::{Fault, Scratch};
use tokio::runtime::Builder;
use tokio::sync::watch;

use crate::cluster;
use crate::doors::administrator;
use crate::drills::start;
use crate::hosts::{Host, Lab};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Objects that all write to.
const OBJECTS: usize = 3;
const WRITERS: usize = 5;
const APPLIERS: usize = 2;
/// Changes between two events of the test.
const PROGRESS: u64 = 60;
/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// Pause before another attempt.
const PAUSE: Duration = Duration::from_millis(50);

/// The servers, which are asked in turn.
struct Api {
    addresses: Vec<String>,
    tls: Arc<ClientConfig>,
    next: AtomicUsize,
    /// Changes that were acknowledged.
    changes: AtomicU64,
}

impl Api {
    fn address(&self) -> &str {
        &self.addresses[self.next.fetch_add(1, Ordering::Relaxed) % self.addresses.len()]
    }

    fn asked(&self, method: &'static str, path: &str, kind: &str, body: &Value) -> Asked {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let headers = vec![("content-type", format!("application/{kind}"))];
        Asked { method, path: path.to_owned(), headers, body, tls: Some(self.tls.clone()) }
    }

    /// An answer, if there is one.
    async fn ask(
        &self,
        method: &'static str,
        path: &str,
        kind: &str,
        body: &Value,
    ) -> Result<(u16, Value), Fault> {
        let answer = ask(self.address(), &self.asked(method, path, kind, body)).await?;
        Ok((answer.status, serde_json::from_slice(&answer.body)?))
    }

    /// Reads until somebody answers.
    async fn read(&self, path: &str) -> Value {
        Poll::new(PATIENCE, PAUSE)
            .until_send(&format!("GET {path} is answered"), || async {
                match self.ask("GET", path, "json", &Value::Null).await {
                    Ok((200, value)) => Ok(value),
                    other => Err(format!("{other:?}")),
                }
            })
            .await
    }

    /// Waits for more changes.
    fn goes_on(&self, what: &str) {
        let goal = self.changes.load(Ordering::Relaxed) + PROGRESS;
        Poll::new(PATIENCE, PAUSE).until(&format!("{goal} changes are written while {what}"), || {
            expect_that(self.changes.load(Ordering::Relaxed), |changes| *changes >= goal)
        });
    }
}

fn number(object: &Value, field: &str) -> u64 {
    object["data"][field].as_str().map_or(0, |text| text.parse().expect("a number"))
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().expect("a version").parse().expect("a number")
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().expect("a name").to_owned()
}

/// Counts objects up; answers how far, by object.
async fn write(api: Arc<Api>, writer: usize, stop: watch::Receiver<bool>) -> [u64; OBJECTS] {
    let mut reached = [0; OBJECTS];
    let own = format!("w{writer}");
    for turn in writer.. {
        if *stop.borrow() {
            break;
        }
        let place = turn % OBJECTS;
        let path = format!("{MAPS}/m{place}");
        let wanted = reached[place] + 1;
        loop {
            let mut object = api.read(&path).await;
            match number(&object, &own) {
                // An answer had got lost, its write had not.
                now if now == wanted => break,
                now => assert_eq!(now, reached[place], "{own} of {path} is not what it was left at"),
            }
            object["data"][&own] = wanted.to_string().into();
            object["data"]["total"] = (number(&object, "total") + 1).to_string().into();
            match api.ask("PUT", &path, "json", &object).await {
                Ok((200, _)) => break,
                Ok((409, _)) => {}
                // The server is gone, or cannot reach the others.
                Ok((500.., _)) | Err(_) => tokio::time::sleep(PAUSE).await,
                Ok((code, why)) => panic!("{code}: {why}"),
            }
        }
        reached[place] = wanted;
        api.changes.fetch_add(1, Ordering::Relaxed);
    }
    reached
}

/// Applies a field of its own to an object of all; answers its last value.
async fn apply(api: Arc<Api>, applier: usize, stop: watch::Receiver<bool>) -> u64 {
    let path = format!("{MAPS}/applied?fieldManager=a{applier}");
    let mut value = 0;
    while !*stop.borrow() {
        let next = value + 1;
        let field = format!("a{applier}");
        let configuration = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "applied" },
            "data": { field: next.to_string() },
        });
        match api.ask("PATCH", &path, "apply-patch+yaml", &configuration).await {
            Ok((200 | 201, _)) => value = next,
            Ok((409 | 500.., _)) | Err(_) => tokio::time::sleep(PAUSE).await,
            Ok((code, why)) => panic!("{code}: {why}"),
        }
    }
    value
}

/// Follows all objects from server to server until each has reached its last total.
async fn follow(api: Arc<Api>, mut last: watch::Receiver<Option<BTreeMap<String, u64>>>) {
    let listed = api.read(&format!("{MAPS}?labelSelector=counted")).await;
    let mut seen: BTreeMap<String, u64> = listed["items"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| (name(it), number(it, "total")))
        .collect();
    let mut at = revision(&listed);
    loop {
        let path = format!("{MAPS}?watch=1&labelSelector=counted&resourceVersion={at}");
        let Ok(answer) = open(api.address(), &api.asked("GET", &path, "json", &Value::Null)).await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        if answer.status() != 200 {
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        let (mut body, mut read) = (answer.into_body(), Vec::new());
        loop {
            let frame = tokio::select! {
                frame = body.frame() => frame,
                ended = last.wait_for(|last| last.as_ref() == Some(&seen)) => {
                    drop(ended.expect("the test waits"));
                    return;
                }
            };
            // Its server is gone: another goes on where this one was.
            let Some(Ok(frame)) = frame else { break };
            read.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
            while let Some(end) = read.iter().position(|byte| *byte == b'\n') {
                let event: Value = serde_json::from_slice(&read[..end]).expect("an event");
                read.drain(..=end);
                if event["type"] == "ERROR" {
                    assert_ne!(event["object"]["code"], 410, "nothing was compacted: {event}");
                    break;
                }
                let object = &event["object"];
                let (now, total) = (revision(object), number(object, "total"));
                assert!(now > at, "revision {now} came after {at}");
                let before = seen.insert(name(object), total);
                assert_eq!(before, total.checked_sub(1), "{} was missed or told twice", name(object));
                at = now;
            }
        }
    }
}

/// Lists page by page; each list is of one state, and none is older than the one before.
async fn list(api: Arc<Api>, stop: watch::Receiver<bool>) {
    let (mut newest, mut totals) = (0, BTreeMap::new());
    while !*stop.borrow() {
        let (mut next, mut of) = (String::new(), None);
        loop {
            let page = api.read(&format!("{MAPS}?labelSelector=counted&limit=2&continue={next}")).await;
            let now = revision(&page);
            assert_eq!(*of.get_or_insert(now), now, "a page is of another state");
            assert!(now >= newest, "a list of {now} came after one of {newest}");
            newest = now;
            for object in page["items"].as_array().expect("a list") {
                let total = number(object, "total");
                let before = totals.insert(name(object), total).unwrap_or(0);
                assert!(total >= before, "{} went back from {before} to {total}", name(object));
            }
            next = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
            if next.is_empty() {
                break;
            }
        }
    }
}

#[test]
fn no_change_is_lost_missed_or_told_twice_while_servers_are_killed() {
    let scratch = Scratch::new("races");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    let desk = lab.host(200);
    let runtime = desk.inside(|| Builder::new_multi_thread().worker_threads(2).enable_all().build());
    let runtime = runtime.expect("threads on the clients' host");
    let api = Arc::new(Api {
        addresses: hosts.iter().map(|host: &Host| format!("{}:6443", host.address())).collect(),
        tls: administrator(&hosts[0]),
        next: AtomicUsize::new(0),
        changes: AtomicU64::new(0),
    });
    let maker = api.clone();
    let made = runtime.spawn(async move {
        for place in 0..OBJECTS {
            let metadata = json!({ "name": format!("m{place}"), "labels": { "counted": "" } });
            let (code, made) = maker
                .ask("POST", MAPS, "json", &json!({ "metadata": metadata, "data": { "total": "0" } }))
                .await
                .expect("an answer");
            assert_eq!(code, 201, "{made}");
        }
    });
    runtime.block_on(made).expect("objects to write to");

    let (stop, stopping) = watch::channel(false);
    let (last, told) = watch::channel(None);
    let writers: Vec<_> =
        (0..WRITERS).map(|writer| runtime.spawn(write(api.clone(), writer, stopping.clone()))).collect();
    let appliers: Vec<_> =
        (0..APPLIERS).map(|applier| runtime.spawn(apply(api.clone(), applier, stopping.clone()))).collect();
    let followers: Vec<_> = (0..3).map(|_| runtime.spawn(follow(api.clone(), told.clone()))).collect();
    let lister = runtime.spawn(list(api.clone(), stopping));
    for host in &mut hosts {
        api.goes_on("all run");
        host.kill();
        api.goes_on(&format!("{} is dead", host.name));
        start(host);
        host.ready();
    }
    api.goes_on("all run again");
    stop.send_replace(true);

    let end = async {
        let mut totals = [0; OBJECTS];
        for writer in writers {
            let reached = writer.await.expect("a writer ends well");
            totals.iter_mut().zip(reached).for_each(|(total, reached)| *total += reached);
        }
        let expected: BTreeMap<String, u64> =
            totals.iter().enumerate().map(|(place, total)| (format!("m{place}"), *total)).collect();
        println!("written: {expected:?}");
        lister.await.expect("who lists ends well");
        let values = futures::future::join_all(appliers).await;
        (expected, values.into_iter().map(|value| value.expect("an applier ends well")).collect::<Vec<_>>())
    };
    let (expected, applied) = runtime.block_on(end);
    for (path, total) in &expected {
        let (api, path) = (api.clone(), format!("{MAPS}/{path}"));
        let object =
            runtime.block_on(runtime.spawn(async move { api.read(&path).await })).expect("an answer");
        assert_eq!(number(&object, "total"), *total, "a change was lost: {object}");
    }
    let reader = api.clone();
    let object = runtime.spawn(async move { reader.read(&format!("{MAPS}/applied")).await });
    let object = runtime.block_on(object).expect("an answer");
    for (applier, value) in applied.iter().enumerate() {
        // The last one may have been written without an answer.
        let found = number(&object, &format!("a{applier}"));
        assert!(found == *value || found == value + 1, "a{applier}: {value} was applied, not {found}");
    }
    last.send_replace(Some(expected));
    runtime.block_on(async {
        for follower in followers {
            let ended = tokio::time::timeout(PATIENCE, follower).await;
            ended.expect("every change arrives").expect("who follows misses nothing");
        }
    });
}
