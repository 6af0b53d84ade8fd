//! Container logs.

use std::fs::{File, rename};
use std::io::Write;
use std::os::unix::fs::MetadataExt;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;
use skiff_kube::jiff::Timestamp;
use skiff_test_support::wait::{ensure, expect_eq};

use crate::node::{Node, pod, until, within};
use crate::runtime;

const LOGS: &str = "/containerLogs/default/web/app";

fn record(text: &str) -> String {
    format!("2020-01-01T00:00:00Z stdout F {text}\n")
}

fn append(node: &Node, name: &str, text: &str) {
    let mut file = File::options().create(true).append(true).open(node.path(name)).unwrap();
    file.write_all(record(text).as_bytes()).unwrap();
}

async fn follow(node: &Node, more: &str) -> Incoming {
    node.send(&format!("GET {LOGS}?follow=true{more}"), &[]).await.into_body()
}

async fn expect(body: &mut Incoming, text: &str) {
    let mut read = Vec::new();
    while read.len() < text.len() {
        read.extend(within(body.frame()).await.expect("the log ended").unwrap().into_data().unwrap());
    }
    assert_eq!(String::from_utf8(read).unwrap(), text);
}

/// How many inotify watches this process has on the node's directory.
fn watches(node: &Node) -> usize {
    let inode = format!(" ino:{:x} ", node.path("").metadata().unwrap().ino());
    let infos = std::fs::read_dir("/proc/self/fdinfo").unwrap().flatten();
    let infos = infos.filter_map(|info| std::fs::read_to_string(info.path()).ok());
    infos.filter(|info| info.contains("inotify wd:") && info.contains(&inode)).count()
}

#[tokio::test]
async fn options_select_what_is_shown() {
    let node = Node::start().await;
    let log = "2020-01-01T00:00:01Z stdout P o\n2020-01-01T00:00:02Z stdout F ne\ndamaged\n2020-01-01T00:00:03.25Z stderr F two\n";
    node.write("app-web.log", format!("{log}{} stdout F three\n", Timestamp::now()));
    for (query, expected) in [
        ("", "one\ntwo\nthree\n"),
        ("follow=false&tail=all", "one\ntwo\nthree\n"),
        ("tailLines=2", "two\nthree\n"),
        ("tailLines=0", ""),
        ("tailLines=99", "one\ntwo\nthree\n"),
        ("limitBytes=5", "one\nt"),
        ("limitBytes=5&follow=true", "one\nt"),
        ("sinceSeconds=3600", "three\n"),
        ("sinceSeconds=9223372036854775807", "one\ntwo\nthree\n"),
        ("sinceTime=2020-01-01T02%3A00%3A03%2B02%3A00", "two\nthree\n"),
        ("stream=Stdout", "one\nthree\n"),
        ("stream=Stderr&timestamps=true", "2020-01-01T00:00:03.250000000Z two\n"),
    ] {
        assert_eq!(node.get(&format!("{LOGS}?{query}")).await, (200, expected.into()), "{query}");
    }
    for (query, status) in [
        ("tailLines=x", 400),
        ("sinceTime=noon", 400),
        ("tailLines=-1", 422),
        ("limitBytes=0", 422),
        ("stream=both", 422),
        ("sinceSeconds=1&sinceTime=2020-01-01T00:00:00Z", 422),
    ] {
        assert_eq!(node.get(&format!("{LOGS}?{query}")).await.0, status, "{query}");
    }
}

#[tokio::test]
async fn the_status_decides_which_container_is_meant() {
    let node = Node::start().await;
    node.write("app-web.log", record("current"));
    node.write("old.log", record("previous"));
    let ended = |id: &str| json!({"terminated": {"exitCode": 1, "containerID": id}});
    let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
    let (running, none, old) = (json!({"running": {}}), json!({}), ended("containerd://old"));
    let is = |what: &str| (400, format!("container \"app\" in pod \"web\" is {what}"));
    let shows = |text: &str| (200, format!("{text}\n"));
    for (state, last, previous, expected) in [
        (&running, &old, false, shows("current")),
        (&running, &old, true, shows("previous")),
        (
            &running,
            &none,
            true,
            (400, "previous terminated container \"app\" in pod \"web\" not found".into()),
        ),
        (&ended("containerd://app-web"), &old, false, shows("current")),
        (&ended(""), &old, false, shows("previous")),
        (&ended(""), &none, false, is("terminated")),
        (&waiting("CrashLoopBackOff"), &old, false, shows("previous")),
        (&waiting("ContainerCreating"), &none, false, is("waiting to start: ContainerCreating")),
        (&waiting("ErrImagePull"), &none, false, is("waiting to start: image can't be pulled")),
        (&none, &none, false, is("waiting to start - no logs yet")),
    ] {
        *node.kubelet.pods.lock() = vec![pod("web", state.clone(), last.clone())];
        assert_eq!(node.get(&format!("{LOGS}?previous={previous}")).await, expected);
    }
    *node.kubelet.pods.lock() = vec![pod("web", ended("containerd://removed"), none)];
    assert!(node.get(LOGS).await.1.starts_with("unable to retrieve container logs for containerd://removed"));
    assert_eq!(node.get("/containerLogs/default/web/debugger").await.0, 400);
    assert_eq!(node.get("/containerLogs/default/web/other").await.0, 404);
    assert_eq!(node.get("/containerLogs/other/web/app").await.0, 404);
}

#[tokio::test]
async fn following_survives_rotation_and_a_restart_of_the_runtime_and_ends_with_the_container() {
    let mut node = Node::start().await;
    node.write("app-web.log", record("skipped") + &record("1"));
    let mut body = follow(&node, "&tailLines=1").await;
    expect(&mut body, "1\n").await;
    append(&node, "app-web.log", "2");
    expect(&mut body, "2\n").await;

    // Two rotations before the server, which shares this thread, gets to run.
    for (time, late, new) in [("20200101-000001", "3", "4"), ("20200101-000002", "5", "6")] {
        let rotated = format!("app-web.log.{time}");
        rename(node.path("app-web.log"), node.path(&rotated)).unwrap();
        append(&node, &rotated, late);
        append(&node, "app-web.log", new);
    }
    expect(&mut body, "3\n4\n5\n6\n").await;

    // The runtime stays away until a check of the container's status has failed.
    node.runtime_task = None;
    std::fs::remove_file(node.path("cri.sock")).unwrap();
    let starting = tokio::net::UnixListener::bind(node.path("cri.sock")).unwrap();
    drop(within(starting.accept()).await.unwrap());
    drop(starting);
    node.runtime.lock().calls.clear();
    node.runtime_task = Some(runtime::start(&node.path("cri.sock"), node.runtime.clone()));
    until("the runtime is called", || ensure(!node.runtime.lock().calls.is_empty(), "no call")).await;

    append(&node, "app-web.log", "last");
    node.runtime.lock().exited = true;
    assert_eq!(within(body.collect()).await.unwrap().to_bytes(), "last\n");
}

#[tokio::test]
async fn followers_share_a_watch_that_goes_with_the_last_of_them() {
    let node = Node::start().await;
    node.write("app-web.log", "");
    let mut bodies = Vec::new();
    for _ in 0..5 {
        bodies.push(follow(&node, "").await);
    }
    assert_eq!(watches(&node), 1);
    while let Some(mut body) = bodies.pop() {
        append(&node, "app-web.log", "x");
        expect(&mut body, &"x\n".repeat(5 - bodies.len())).await;
    }
    until("no watch is left", || expect_eq(watches(&node), 0)).await;
}

#[tokio::test]
async fn tails_are_cut_to_lines_and_bytes() {
    let node = Node::start().await;
    let long = "é".repeat(100_000);
    node.write(
        "app-web.log",
        [record("first"), record(&long), record("end"), "2020-01-01T00:0".into()].concat(),
    );
    assert_eq!(node.get(&format!("{LOGS}?tailLines=2")).await.1, format!("{long}\nend\n"));
    let path = node.path("app-web.log");
    let tail = |lines, bytes| skiff_kubelet_server::tail(&path, lines, bytes);
    assert_eq!(tail(1, 2048).await.unwrap(), "end\n");
    assert_eq!(tail(80, 8).await.unwrap(), "é\nend\n");
    // Renamed, and not yet reopened by the runtime.
    rename(&path, node.path("app-web.log.20200101-000000")).unwrap();
    assert_eq!(tail(1, 2048).await.unwrap(), "end\n");
    assert!(skiff_kubelet_server::tail(&node.path("absent.log"), 1, 1).await.is_err());
}
