//! `skiff bench` against real servers: what it says it did is what the store holds. No figure that
//! depends on time is judged.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use skiff_test_support::pb::etcdserverpb::RangeRequest;
use skiff_test_support::{Member, Program, Scratch, certificates};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

fn bench(arguments: &[&str]) -> Output {
    let mut command = Command::new(SKIFF);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCDCTL_") {
            command.env_remove(name);
        }
    }
    command.env_remove("KUBECONFIG").arg("bench").args(arguments).output().expect("the binary starts")
}

/// Runs a load that must succeed; answers its JSON.
fn measured(scratch: &Path, arguments: &[&str]) -> Value {
    let file = scratch.join("report.json");
    let json = format!("--json={}", file.display());
    let output = bench(&[arguments, &[&json]].concat());
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&std::fs::read(file).expect("the report is there")).expect("it is JSON")
}

async fn single(scratch: &Scratch) -> (Member, String) {
    let member = Member::single(Program::subject(SKIFF), scratch.path()).await.expect("a member");
    let endpoints = format!("--endpoints={}", member.address());
    (member, endpoints)
}

/// Keys below a prefix that ends in a slash.
async fn keys(member: &Member, prefix: &str) -> u64 {
    let range_end = format!("{}0", prefix.trim_end_matches('/')).into();
    let request =
        RangeRequest { key: prefix.to_owned().into(), range_end, count_only: true, ..Default::default() };
    member.client().range(request).await.expect("it answers").count as u64
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value} is no count"))
}

/// How many requests of a run were of one kind.
fn count(run: &Value, operation: &str) -> u64 {
    let all = run["operations"].as_array().expect("a list");
    all.iter().find(|one| one["operation"] == operation).map_or(0, |one| number(&one["requests"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_creates_are_the_keys_of_the_store() {
    let scratch = Scratch::new("bench-creates");
    let (member, endpoints) = single(&scratch).await;
    let page = scratch.path().join("report.html");
    let html = format!("--html={}", page.display());
    let flags =
        ["create", &endpoints, "--prefix=counted/", "--clients=1,40", "--connections=3", "--total=500"];
    let report = measured(scratch.path(), &[&flags[..], &[&html]].concat());
    let runs = report["runs"].as_array().expect("a list");
    assert_eq!(runs.iter().map(|run| number(&run["clients"])).collect::<Vec<_>>(), [1, 40]);
    for run in runs {
        assert_eq!((count(run, "create"), number(&run["writes"])), (500, 500), "{run}");
        let latency = &run["total"]["latency_us"];
        assert!(latency["min"].as_f64() > Some(0.0) && latency["p50"].as_f64() <= latency["max"].as_f64());
    }
    assert_eq!(keys(&member, "counted/").await, 1000);
    let page = std::fs::read_to_string(page).expect("the page is there");
    // Throughput, the distribution, and one over time for each run.
    assert_eq!(page.matches("<svg").count(), 4, "{page}");
    assert!(!page.contains("http://www.w3.org/1999/xhtml") && !page.contains("<script"), "{page}");

    // What was written in the warm-up is there too, though it is not among the figures.
    let flags =
        ["create", &endpoints, "--prefix=timed/", "--clients=4", "--warm-up=50ms", "--duration=200ms"];
    let run = &measured(scratch.path(), &flags)["runs"][0];
    assert_eq!(keys(&member, "timed/").await, number(&run["writes"]));
    assert!(number(&run["writes"]) >= count(run, "create"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_is_made_and_every_watcher_hears() {
    let scratch = Scratch::new("bench-mix");
    let (member, endpoints) = single(&scratch).await;
    let flags = [
        "kubernetes",
        &endpoints,
        "--clients=20",
        "--total=1000",
        "--rate=2000",
        "--watchers=7",
        "--keys=1200",
        "--prefix=mix/",
    ];
    let run = &measured(scratch.path(), &flags)["runs"][0];
    assert_eq!((number(&run["made"]), number(&run["missed"])), (1000, 0), "{run}");
    assert_eq!((number(&run["total"]["requests"]), number(&run["missing_events"])), (1000, 0), "{run}");
    // A deletion has no value that says when it was due.
    let puts = count(run, "create") + count(run, "update");
    assert_eq!(count(run, "event"), 7 * puts, "{run}");
    assert_eq!(keys(&member, "mix/keys/").await, 1200);
    assert_eq!(keys(&member, "mix/new/").await, count(run, "create") - count(run, "delete"));

    for workload in ["put", "update", "delete", "get", "list", "stream", "lease", "watch"] {
        let flags = [workload, &endpoints, "--clients=3", "--total=60", "--keys=700", "--watchers=2"];
        let run = &measured(scratch.path(), &flags)["runs"][0];
        assert_eq!((number(&run["total"]["requests"]), number(&run["total"]["errors"])), (60, 0), "{run}");
        assert_eq!(number(&run["missing_events"]), 0, "{run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_write_their_objects_and_events() {
    let scratch = Scratch::new("bench-nodes");
    let (member, endpoints) = single(&scratch).await;
    let (pid, dir) =
        (format!("--pid={}", std::process::id()), format!("--data-dir={}", scratch.path().display()));
    let flags = ["nodes", &endpoints, "--nodes=20", "--clients=4", "--total=300", "--rate=1000", &pid, &dir];
    let run = &measured(scratch.path(), &[&flags[..], &["--watchers=2"]].concat())["runs"][0];
    assert_eq!((number(&run["total"]["requests"]), number(&run["missing_events"])), (300, 0), "{run}");
    assert_eq!(keys(&member, "bench/objects/").await, 20 * 32);
    assert_eq!(keys(&member, "bench/events/").await, count(run, "create"));
    assert_eq!(count(run, "event"), 2 * count(run, "update"));
    let seen = &run["footprint"][0];
    assert!(seen["memory_mib"].as_f64() > Some(1.0) && seen["disk_mib"].as_f64() > Some(1.0), "{seen}");

    let early = RangeRequest { key: "any".into(), revision: 2, ..Default::default() };
    member.client().range(early.clone()).await.expect("nobody has compacted");
    let run = &measured(scratch.path(), &[&flags[..], &["--compact=1ms"]].concat())["runs"][0];
    assert_eq!(run["failures"], serde_json::json!({}));
    assert_eq!(keys(&member, "bench/objects/").await, 20 * 32);
    member.client().range(early).await.expect_err("it is compacted");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_given_as_to_etcdctl() {
    let scratch = Scratch::new("bench-tls");
    certificates::write(scratch.path(), &["client"]).expect("certificates");
    let file = |name: &str| scratch.path().join(name).display().to_string();
    let mut options = skiff_test_support::MemberOptions::single(Program::subject(SKIFF), scratch.path());
    let url = format!("https://127.0.0.1:{}", options.client_port);
    options.flags = vec![
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        format!("--cert-file={}", file("server.pem")),
        format!("--key-file={}", file("server.key")),
        format!("--trusted-ca-file={}", file("ca.pem")),
        "--client-cert-auth".to_owned(),
    ];
    let mut member = Member::new(options);
    member.start().expect("it starts");
    let own = [format!("--cert={}", file("client.pem")), format!("--key={}", file("client.key"))];
    let (endpoints, ca) = (format!("--endpoints={url}"), format!("--cacert={}", file("ca.pem")));
    let flags = ["put", &endpoints, &ca, &own[0], &own[1], "--total=20"];
    // The harness has no client for TLS: the load itself finds out when the server is there.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while !bench(&flags).status.success() && std::time::Instant::now() < deadline {
        assert_eq!(member.exited().expect("a process"), None, "{}", member.log_tail(10));
    }
    assert_eq!(number(&measured(scratch.path(), &flags)["runs"][0]["writes"]), 20);
    let refused = bench(&["put", &endpoints, "--total=20"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--cacert"), "{refused:?}");
}

#[test]
fn mistakes_are_explained() {
    let table: &[(&[&str], i32, &str)] = &[
        (&[], 2, "missing workload"),
        (&["putt"], 2, "did you mean \"put\"?"),
        (&["put", "--client", "1"], 2, "did you mean --clients?"),
        (&["put", "--clients", "1,0"], 2, "\"0\" is not a number from 1 to 10000"),
        (&["put", "--endpoints", "ftp://x"], 2, "expected http://"),
        (&["put", "--prefix="], 2, "prefix"),
        (&["put", "--endpoints", "127.0.0.1:1"], 1, "127.0.0.1:1: Connection refused"),
        (&["compare", "--binary", "/does/not/exist"], 2, "/does/not/exist"),
        (&["nodes", "--speed=0"], 2, "a speed of 1 to"),
        (&["put", "--data-dir=/does/not/exist"], 1, "/does/not/exist"),
        (&["compare", "--only=putt", "--binary", "/bin/sh"], 2, "no row has \"putt\""),
        (&["compare", "--members", "2", "--binary", "/bin/sh"], 2, "1 or 3"),
        (&["cluster", "--context=prod"], 2, "--context requires --kubeconfig or KUBECONFIG"),
        (&["cluster", "--kubeconfig=/does/not/exist"], 1, "cannot read /does/not/exist"),
        (&["cluster", "--kubeconfig=/does/not/exist", "--cacert=ca.crt"], 2, "--cacert"),
        (&["cluster", "--kubeconfig=/does/not/exist", "--pid=1,x"], 2, "--pid: \"x\""),
        (&["cluster", "--kubeconfig=/does/not/exist", "--starts=3"], 2, "--image"),
    ];
    for (arguments, code, part) in table {
        let output = bench(arguments);
        let told = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(*code), "{arguments:?}: {told}");
        assert!(told.contains(part) && !told.contains("panicked"), "{arguments:?}: {told}");
    }
}

/// What a comparison must tell of; the targets of the project are by these names.
const ROWS: [&str; 21] = [
    "put, 1 client",
    "put, 100 clients",
    "put, 1,000 clients",
    "Kubernetes create, 100 clients",
    "Kubernetes update, 100 clients",
    "linearizable get, 1 client",
    "linearizable get, 100 clients",
    "serializable get, 100 clients",
    "range of exactly 10,000 keys",
    "page of 500 among many keys",
    "page of 10,000 among many keys",
    "watch, many watchers",
    "Kubernetes load, half of the other's maximum",
    "memory with many keys",
    "restart with many keys",
    "snapshot save, etcd's form",
    "snapshot restore, etcd's form",
    "snapshot save, native",
    "snapshot restore, native",
    "leader killed",
    "leader stopped gracefully",
];

#[test]
fn a_comparison_has_figures_for_every_row() {
    let scratch = Scratch::new("bench-compare");
    let (dir, other) = (format!("--dir={}", scratch.path().display()), format!("--binary={SKIFF}"));
    let report = measured(
        scratch.path(),
        &[
            "compare",
            "--against=skiff",
            &other,
            &dir,
            "--rounds=1",
            "--duration=300ms",
            "--keys=20000",
            "--watchers=20",
        ],
    );
    let lines = report["lines"].as_array().expect("a list");
    for row in ROWS {
        let lines: Vec<_> = lines.iter().filter(|line| line["row"] == row).collect();
        assert!(!lines.is_empty(), "nothing about {row}");
        for line in lines {
            let is_measured = line["theirs"].is_object() && line["ours"].is_object();
            // Without strace, or where a busy machine is too slow for a rate, it says so.
            let may_miss = line["measure"] == "fsyncs per write" || row.starts_with("Kubernetes load");
            let says_why = line["notes"].as_array().is_some_and(|notes| !notes.is_empty());
            assert!(is_measured || (may_miss && says_why), "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_deletes_the_keys_of_every_workload_and_no_others() {
    let scratch = Scratch::new("bench-cleanup");
    let (member, endpoints) = single(&scratch).await;
    let stderr = |flags: &[&str]| {
        let output = bench(&[flags, &[endpoints.as_str(), "--total=5", "--keys=600"]].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    stderr(&["nodes", "--nodes=1", "--rate=100"]);
    for workload in ["get", "update"] {
        assert!(stderr(&[workload]).contains("stay in the store"));
    }
    stderr(&["create", "--prefix=bench/keys/theirs/"]);
    let said = stderr(&["create", "--cleanup"]);
    assert!(said.ends_with("left 5\n"), "{said}");
    assert_eq!((keys(&member, "bench/").await, keys(&member, "bench/keys/theirs/").await), (5, 5));
}
