//! `make bench-history`: reads one namespace out of a snapshot of 100,000 objects, beside `verify` of the same file.
//! It fails above twice the time of `verify`, or at 100 MiB.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use serde_json::json;
use skiff_backup::envelope::Compression;
use skiff_backup::place::Folder;
use skiff_backup::{Kind, Notes, Repository, Save, Silent};
use skiff_store::clock::SystemClock;
use skiff_store::conformance::support::put;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};

const OBJECTS: usize = 100_000;
const NAMESPACES: usize = 100;
const ROUNDS: usize = 5;

async fn write_snapshot(dir: &Path) {
    let clock = Arc::new(SystemClock::default());
    let store = LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock).expect("a store");
    let store = &*store;
    let create = |number: usize| async move {
        let (namespace, name) = (format!("n{}", number % NAMESPACES), format!("map-{number}"));
        let metadata = json!({"namespace": namespace, "name": name});
        let data = json!({"settings": format!("key = {number:025}\n").repeat(64)});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        put(store, &format!("/registry/configmaps/{namespace}/{name}"), &object.to_string()).await;
    };
    futures::stream::iter(0..OBJECTS).for_each_concurrent(64, create).await;
    let (name, notes) = ("large".to_owned(), Notes::new("bench", 0));
    let save = Save { name, kind: Kind::OnDemand, notes, since: None, compression: Compression::None };
    let repository = Repository::new(vec![Arc::new(Folder::new(dir.join("server/db/snapshots")))]);
    let saved = repository.save(store, &save, &Silent).await.expect("a snapshot");
    println!("{OBJECTS} objects, {} MiB", saved.kept[0].size >> 20);
}

fn peak_kib(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse().ok()
}

/// The median time, and the peak resident memory in MiB.
fn measure(skiff: &str, dir: &Path, line: &str) -> (Duration, u64) {
    let (mut times, mut peak) = (Vec::new(), 0);
    std::fs::write(dir.join("config.yaml"), "data-dir: .\n").expect("a config file");
    for _ in 0..ROUNDS {
        let output = std::fs::File::create(dir.join("output")).expect("a file");
        let mut command = Command::new(skiff);
        command.arg("etcd-snapshot").args(line.split(' ')).arg("--config=config.yaml");
        let started = Instant::now();
        let mut child = command.current_dir(dir).stdout(output).spawn().expect("skiff starts");
        // A process that has exited has no memory.
        while let Some(kib) = peak_kib(child.id()) {
            peak = peak.max(kib / 1024);
            std::thread::sleep(Duration::from_millis(2));
        }
        let status = child.wait().expect("skiff exits");
        assert!(status.success(), "{line}");
        times.push(started.elapsed());
    }
    times.sort();
    println!("{line}: {:.2?}, {peak} MiB", times[ROUNDS / 2]);
    (times[ROUNDS / 2], peak)
}

#[tokio::main]
async fn main() -> ExitCode {
    let Ok(skiff) = std::env::var("BINARY") else {
        eprintln!("skipped: BINARY is not the absolute path of skiff; run make bench-history");
        return ExitCode::SUCCESS;
    };
    let dir = tempfile::tempdir().expect("a directory");
    write_snapshot(dir.path()).await;
    let (verify, _) = measure(&skiff, dir.path(), "verify large");
    let (get, mib) = measure(&skiff, dir.path(), "get large -n n7 -o yaml");
    let output = std::fs::read_to_string(dir.path().join("output")).expect("the output");
    assert_eq!(output.matches("kind: ConfigMap").count(), OBJECTS / NAMESPACES);
    println!("get takes {:.2} times as long as verify", get.div_duration_f64(verify));
    if get <= 2 * verify && mib < 100 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
