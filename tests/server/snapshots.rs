//! Snapshots that servers take by themselves and when they are asked.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skiff_test_support::Scratch;
use skiff_test_support::s3::S3Server;

use super::api;
use super::hosts::{Host, Lab, eventually};

/// Runs `skiff etcd-snapshot` on a host: its output, and the errors beside it.
fn snapshot(host: &Host, arguments: &[&str]) -> Result<String, String> {
    let output = host.skiff(&[&["etcd-snapshot"][..], arguments].concat());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{arguments:?}: {}{}", text(&output.stdout), text(&output.stderr))),
    }
}

/// The entries of the list that all servers share.
fn entries(host: &Host) -> Result<Vec<Value>, String> {
    let text = snapshot(host, &["ls", "-o", "json"])?;
    let list: Value = serde_json::from_str(&text).map_err(|e| format!("{e}: {text}"))?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

/// Names of those that can be restored.
fn good(host: &Host) -> Result<Vec<String>, String> {
    let good = entries(host)?.into_iter().filter(|entry| entry["status"]["readyToUse"] == true);
    Ok(good.filter_map(|entry| entry["spec"]["snapshotName"].as_str().map(str::to_owned)).collect())
}

/// The files in a host's folder.
fn files(dir: &Path) -> Vec<String> {
    let Ok(found) = std::fs::read_dir(dir) else { return Vec::new() };
    let names = found.filter_map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned()));
    names.filter(|name| !name.starts_with('.')).collect()
}

fn folder(host: &Host) -> PathBuf {
    host.server_dir().join("db/snapshots")
}

/// The name in what `save` said.
fn saved(said: &str) -> String {
    let line = said.lines().find(|line| line.starts_with("saved file://")).expect("where it is");
    line.rsplit('/').next().expect("its name").to_owned()
}

/// Waits until the ETCDSnapshotFile objects meet a condition.
fn until_objects(host: &Host, what: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let mut objects = Vec::new();
    eventually(what, || {
        let (_, text) = api::run(host, "get --raw /apis/k3s.cattle.io/v1/etcdsnapshotfiles", "");
        let list: Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        objects = list["items"].as_array().ok_or_else(|| text.clone())?.clone();
        if holds(&objects) { Ok(()) } else { Err(text) }
    });
    objects
}

/// Waits until there is exactly one object for each of these locations, and no other.
fn until_locations(host: &Host, locations: &[&str]) -> Vec<Value> {
    until_objects(host, &format!("the objects are those of {locations:?}"), |objects| {
        let has = |location: &&str| objects.iter().any(|object| object["spec"]["location"] == *location);
        objects.len() == locations.len() && locations.iter().all(has)
    })
}

fn until_event(host: &Host, reason: &str, message: &str) {
    let line = format!("get events -A --field-selector=reason={reason} -o jsonpath={{..message}}");
    eventually(message, || match api::run(host, &line, "") {
        (true, messages) if messages.contains(message) => Ok(()),
        (_, text) => Err(text),
    });
}

#[test]
fn objects_are_read_from_the_history_and_from_a_snapshot() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let hosts =
        super::cluster_with(&lab, 1, "secrets-encryption: true\netcd-snapshot-compression: zstd", &[]);
    let host = &hosts[0];
    api::good(host, "create namespace shop", "");
    api::good(host, "-n shop create secret generic db --from-literal=password=old", "");
    snapshot(host, &["save", "--name=before"]).expect("a snapshot");
    api::good(host, "-n shop delete secret db", "");

    let output = host.skiff(&["history", "secret/db", "-n", "shop", "--diff"]);
    let listed = String::from_utf8_lossy(&output.stdout);
    let is_complete = ["kubectl-create", " delete ", "-  password:"].iter().all(|part| listed.contains(part));
    assert!(output.status.success() && is_complete && !listed.contains("b2xk"), "{output:?}");

    let output = host.skiff(&["history", "restore", "secret/db"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("no deletion of secret/db in namespace default"), "{error}");

    let get = |line: &str| {
        snapshot(host, &["get", "before"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    };
    assert!(get("secrets -n shop").unwrap().starts_with("NAME   TYPE     DATA   AGE\ndb     Opaque   1 "));
    assert!(get("secret/db -n shop -o yaml --show-secrets").unwrap().contains("\n  password: b2xk\n"));
    assert_eq!(get("secrets -n shop -o name").unwrap(), "secret/db\n");
    assert!(
        get("svc -A -o wide").unwrap().contains("SELECTOR") && !get("svc -A").unwrap().contains("SELECTOR")
    );
    let list: Value = serde_json::from_str(&get("ns,secrets -n shop -o json").unwrap()).unwrap();
    assert_eq!(list["items"].as_array().unwrap().last().unwrap()["data"], json!({"password": "***"}));
    for (line, cause) in [
        ("secret/db", "not found (without -n, the namespace is default)"),
        ("secret/db cm/a", "expected one KIND"),
        ("secrts", "unknown kind"),
        ("secrets -A --etcd-token=another", "a key that is missing"),
    ] {
        assert!(get(line).unwrap_err().contains(cause), "{line}");
    }
}

#[test]
fn three_servers_follow_the_schedule_and_tell_of_each_other() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let line = "etcd-snapshot-schedule-cron: '@every 1s'\netcd-snapshot-retention: 2\n\
                etcd-snapshot-reconcile-interval: 2s";
    let mut hosts = super::cluster_with(&lab, 3, line, &[]);
    for host in &hosts {
        eventually("every server tells of the snapshots of all", || {
            let names = good(host)?;
            let of =
                |node: &str| names.iter().any(|name| name.starts_with(&format!("etcd-snapshot-{node}-")));
            if ["s1", "s2", "s3"].iter().all(|node| of(node)) { Ok(()) } else { Err(format!("{names:?}")) }
        });
    }
    let first: BTreeSet<String> = files(&folder(&hosts[0])).into_iter().collect();
    eventually("old ones go", || {
        let now: BTreeSet<String> = files(&folder(&hosts[0])).into_iter().collect();
        // A new one is there before the oldest goes.
        assert!(now.len() <= 4, "{now:?}");
        if first.is_disjoint(&now) && !now.is_empty() { Ok(()) } else { Err(format!("{now:?}")) }
    });

    // Those that somebody asks for wait for their turn, and stay.
    let asked: Vec<_> = std::thread::scope(|scope| {
        let save =
            |_| scope.spawn(|| saved(&snapshot(&hosts[1], &["save", "--name=mine"]).expect("a snapshot")));
        let threads: Vec<_> = (0..3).map(save).collect();
        threads.into_iter().map(|thread| thread.join().expect("its name")).collect()
    });
    assert_eq!(asked.iter().collect::<BTreeSet<_>>().len(), 3, "{asked:?}");
    let shown = snapshot(&hosts[2], &["ls"]).expect("the list");
    assert!(shown.starts_with("Name ") && asked.iter().all(|name| shown.contains(name)), "{shown}");
    let report = snapshot(&hosts[1], &["verify", &asked[0]]).expect("it is good");
    assert!(report.contains("is good: revision"), "{report}");
    let elsewhere = snapshot(&hosts[0], &["delete", &asked[0]]).expect_err("it is not there");
    assert!(elsewhere.contains("stored locally on s2"), "{elsewhere}");
    let pruned = snapshot(&hosts[1], &["prune", "--name=mine", "--snapshot-retention=1"]).expect("two go");
    assert_eq!(pruned.lines().count(), 2, "{pruned}");
    let left =
        files(&folder(&hosts[1])).into_iter().filter(|name| name.starts_with("mine-")).collect::<Vec<_>>();
    snapshot(&hosts[1], &["delete", &left[0]]).expect("the last one goes");
    assert!(!good(&hosts[2]).expect("the list").iter().any(|name| name.starts_with("mine-")));

    // What the alerts ask for is there.
    let metrics = hosts[0].curl("http://127.0.0.1:2381/metrics");
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/monitoring/server-rules.yaml");
    let rules = std::fs::read_to_string(rules).expect("the rules");
    let named = rules.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    let named: BTreeSet<&str> =
        named.filter(|word| word.starts_with("skiff_") || word.starts_with("k3s_etcd_")).collect();
    assert!(named.len() >= 3, "{named:?}");
    for metric in named {
        assert!(metrics.contains(metric), "{metric} is not exported");
    }

    // The objects of a server go with its Node.
    let has = |all: &[Value], node: &str| all.iter().any(|object| object["spec"]["nodeName"] == node);
    let node = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "s2" } });
    api::good(&hosts[0], "apply --validate=false -f -", &node.to_string());
    until_objects(&hosts[0], "s2 has objects", |all| has(all, "s2"));
    hosts[1].stop();
    eventually("the other two have a leader", || {
        match api::run(&hosts[0], "delete node s2 --ignore-not-found --wait=false", "") {
            (true, _) => Ok(()),
            (false, text) => Err(text),
        }
    });
    until_objects(&hosts[0], "only s2 has none", |all| has(all, "s1") && !has(all, "s2") && has(all, "s3"));

    // Or with its etcd member.
    for node in ["s2-", "s3-"] {
        eventually("the member is removed", || {
            let members = hosts[0].etcdctl("member list")?;
            match members.lines().find(|line| line.contains(node)).and_then(|line| line.split(',').next()) {
                Some(id) => hosts[0].etcdctl(&format!("member remove {id}")).map(drop),
                None => Ok(()),
            }
        });
    }
    until_objects(&hosts[0], "s3 has none", |all| has(all, "s1") && !has(all, "s3"));
}

#[test]
fn a_full_disk_is_told_and_does_not_stop_the_server() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let disk = host.dir.join("disk");
    host.script(&format!("mkdir {0}; mount -t tmpfs -o size=16m tmpfs {0}", disk.display()));
    host.configure(&format!("etcd-snapshot-dir: {}", disk.display()));
    host.configure("etcd-snapshot-schedule-cron: '@every 1s'");
    host.start(&[]);
    host.ready();
    eventually("the failure is in the list", || match snapshot(&host, &["ls"])? {
        page if page.contains("FAILED on s1") && page.contains("not enough disk space") => Ok(()),
        page => Err(page),
    });
    let refused = snapshot(&host, &["save"]).expect_err("there is no room");
    assert!(refused.contains("--etcd-snapshot-dir"), "{refused}");
    assert!(host.script(&format!("ls {}", disk.display())).is_empty(), "nothing was begun");
    host.etcdctl("put greeting hello").expect("the store goes on");

    host.script(&format!("mount -o remount,size=400m {}", disk.display()));
    eventually("it is tried again, and the failure forgotten", || match entries(&host)? {
        entries if !entries.is_empty() && entries.iter().all(|e| e["status"]["readyToUse"] == true) => Ok(()),
        entries => Err(format!("{entries:?}")),
    });
    host.stop();

    host.script(&format!("umount {}", disk.display()));
    host.start(&[]);
    host.ready();
    let refused = snapshot(&host, &["save"]).expect_err("the disk is gone");
    assert!(refused.contains("which is not mounted"), "{refused}");
    assert!(host.script(&format!("ls -A {}", disk.display())).is_empty(), "files below the mount point");
    host.script(&format!("mount -t tmpfs -o size=400m tmpfs {}", disk.display()));
    snapshot(&host, &["save"]).expect("the disk is back");
    host.stop();
}

#[test]
fn a_database_is_saved_and_archived_like_the_own_store() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.configure("datastore-endpoint: sqlite");
    host.configure("etcd-snapshot-archive-interval: 1s");
    host.configure("etcd-snapshot-compression: zstd");
    host.start(&[]);
    host.ready();
    let name = saved(&snapshot(&host, &["save"]).expect("a snapshot"));
    assert!(name.starts_with("on-demand-s1-") && name.ends_with(".zst"), "{name}");
    let data = host.dir.join("data").display().to_string();
    let mut made = 0;
    eventually("changes are archived", || {
        made += 1;
        let made =
            host.skiff(&["token", "create", "--data-dir", &data, &format!("{made:06}.0123456789abcdef")]);
        let archived = files(&folder(&host)).iter().filter(|name| name.starts_with("archive-s1-")).count();
        if archived >= 3 { Ok(()) } else { Err(format!("{archived}: {made:?}")) }
    });
    host.stop();
    // With nobody to ask, the list is that of the folder; whole snapshots alone are in it.
    let listed = good(&host).expect("a list without a server");
    assert!(listed.contains(&name) && listed.len() < files(&folder(&host)).len(), "{listed:?}");
    let refused = snapshot(&host, &["save"]).expect_err("nobody takes it");
    assert!(refused.contains("needs a running server"), "{refused}");
}

#[test]
fn a_bucket_gets_what_it_missed() {
    S3Server::install();
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let s3 = host.inside(|| runtime.block_on(S3Server::start(None)));
    for line in [
        "etcd-s3: true",
        "etcd-s3-bucket: copies",
        "etcd-s3-folder: of/cluster",
        "etcd-s3-insecure: true",
        "etcd-s3-access-key: me",
        "etcd-s3-secret-key: hunter2",
        "etcd-s3-timeout: 5s",
        "etcd-snapshot-schedule-cron: '@every 1s'",
    ] {
        host.configure(line);
    }
    host.configure(&format!("etcd-s3-endpoint: 127.0.0.1:{}", s3.port));
    host.start(&[]);
    host.ready();
    eventually("the folder has some, and the bucket's refusal is told", || match snapshot(&host, &["ls"])? {
        page if page.contains("file://") && page.contains("FAILED") && page.contains("s3://copies") => Ok(()),
        page => Err(page),
    });
    host.inside(|| s3.make_bucket("copies"));
    let mut both = String::new();
    eventually("the bucket has one that the folder has", || {
        let entries = entries(&host)?;
        let of = |scheme: &str| -> BTreeSet<String> {
            let there = entries
                .iter()
                .filter(|e| e["spec"]["location"].as_str().is_some_and(|l| l.starts_with(scheme)));
            there.filter_map(|e| e["spec"]["snapshotName"].as_str().map(str::to_owned)).collect()
        };
        both = of("s3://copies/of/cluster/").intersection(&of("file://")).last().ok_or("none yet")?.clone();
        Ok(())
    });
    let said = snapshot(&host, &["save"]).expect("in both places");
    assert!(said.contains("saved s3://copies/of/cluster/on-demand-s1-"), "{said}");
    let report = snapshot(&host, &["verify", &saved(&said)]).expect("both copies are good");
    assert!(report.contains("2 copies"), "{report}");
    assert!(!host.log().contains("hunter2"), "a secret is in the log");
    host.stop();
}

#[test]
fn objects_describe_the_snapshots_in_a_bucket_from_a_config_secret() {
    S3Server::install();
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let s3 = host.inside(|| runtime.block_on(S3Server::start(None)));
    host.inside(|| s3.make_bucket("copies"));
    for line in ["etcd-s3: true", "etcd-s3-config-secret: backups", "etcd-disable-snapshots: true"] {
        host.configure(line);
    }
    host.start(&[]);
    host.ready();
    let endpoint = format!("127.0.0.1:{}", s3.port);
    let set_secret = |host: &Host, name: &str, key: &str, value: &str| {
        let data = json!({
            "etcd-s3-endpoint": endpoint, "etcd-s3-insecure": "true\n", "etcd-s3-bucket": "copies",
            "etcd-s3-access-key": "me", "etcd-s3-secret-key": "hunter2", key: value,
        });
        let metadata = json!({ "name": name, "namespace": "kube-system" });
        let secret =
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data });
        api::good(host, "replace --force --validate=false -f -", &secret.to_string());
    };
    let dir = folder(&host);
    let local = |name: &str| format!("file://{}/{name}", dir.display());

    let refused = snapshot(&host, &["save"]).expect_err("there is no Secret");
    assert!(refused.contains(r#"kube-system/backups: secrets "backups" not found"#), "{refused}");
    set_secret(&host, "backups", "etcd-s3-foldr", "hunter2");
    let refused = snapshot(&host, &["save"]).expect_err("a key is misspelt");
    assert!(refused.contains(r#"unknown key "etcd-s3-foldr""#), "{refused}");
    let failed = until_objects(&host, "the failure is an object", |all| {
        let message = |object: &Value| object["status"]["error"]["message"].to_string();
        all.iter().any(|object| object["status"]["readyToUse"] == false && message(object).contains("foldr"))
    });
    until_event(&host, "ETCDSnapshotFailed", "unknown key");
    assert_eq!(files(&dir).len(), 2, "the directory needs no Secret");

    set_secret(&host, "backups", "etcd-s3-folder", "one");
    let said = snapshot(&host, &["save"]).expect("in both places");
    let name = saved(&said);
    snapshot(&host, &["prune", "--snapshot-retention=1"]).expect("the first two go");
    let uploaded = format!("s3://copies/one/{name}");
    let objects = until_locations(&host, &[&local(&name), &uploaded]);
    let size = std::fs::metadata(dir.join(&name)).expect("the file").len().to_string();
    for (object, (prefix, storage)) in objects.iter().zip([("local", "s1"), ("s3", "s3")]) {
        let metadata = &object["metadata"];
        assert!(metadata["name"].as_str().is_some_and(|own| own.starts_with(&format!("{prefix}-{name}-"))));
        assert_eq!(metadata["labels"], json!({ "etcd.k3s.cattle.io/snapshot-storage-node": storage }));
        assert_eq!(
            (&object["status"]["size"], &object["status"]["readyToUse"]),
            (&json!(size), &json!(true))
        );
    }
    let bucket = json!({ "endpoint": endpoint, "bucket": "copies", "region": "us-east-1", "prefix": "one", "insecure": true });
    assert_eq!(
        objects[1]["spec"],
        json!({ "snapshotName": name, "nodeName": "s1", "location": uploaded, "s3": bucket })
    );
    let table = api::good(&host, "get etcdsnapshotfile", "");
    let columns: Vec<&str> = table.split_whitespace().take(6).collect();
    assert_eq!(columns, ["NAME", "SNAPSHOTNAME", "NODE", "LOCATION", "SIZE", "CREATIONTIME"]);
    until_event(&host, "ETCDSnapshotCreated", &format!("Snapshot {name} saved on s1"));

    // A Secret that only the command names.
    set_secret(&host, "other", "etcd-s3-folder", "two");
    let said = snapshot(&host, &["save", "--s3-config-secret=other"]).expect("in both places");
    let second = saved(&said);
    until_locations(
        &host,
        &[&local(&name), &uploaded, &local(&second), &format!("s3://copies/two/{second}")],
    );
    snapshot(&host, &["delete", &second, "--s3-config-secret=other"]).expect("both copies go");
    until_locations(&host, &[&local(&name), &uploaded]);
    until_event(&host, "ETCDSnapshotDeleted", &format!("Snapshot {second} deleted"));
    api::good(&host, "delete etcdsnapshotfiles --all --wait=false", "");
    until_locations(&host, &[&local(&name), &uploaded]);

    host.stop();
    assert!(!format!("{}{failed:?}{objects:?}", host.log()).contains("hunter2"), "a secret has leaked");
    let refused = snapshot(&host, &["restore", &name]).expect_err("no API server has the Secret");
    assert!(refused.contains("--etcd-s3-config-secret cannot be used for a restore"), "{refused}");
    std::fs::remove_file(dir.join(&name)).expect("the file goes");
    host.start(&[]);
    host.ready();
    until_locations(&host, &[&uploaded]);
    host.stop();
}

#[test]
fn a_new_host_lists_a_bucket_and_restores_from_its_url() {
    S3Server::install();
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let s3 = host.inside(|| runtime.block_on(S3Server::start(None)));
    host.inside(|| s3.make_bucket("copies"));
    let credentials = host.dir.join("credentials");
    let text = "\u{feff}[backup]\r\naws_access_key_id = me\r\naws_secret_access_key = hunter2\r\n";
    std::fs::write(&credentials, text).expect("a file");
    host.set("AWS_SHARED_CREDENTIALS_FILE", credentials.display().to_string());
    host.set("AWS_PROFILE", "backup".to_owned());
    // Should the file not be read, the role is asked for here, and not at a metadata address.
    host.set("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("http://127.0.0.1:{}/no-role", s3.port));
    host.set("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/nonexistent".to_owned());
    let endpoint = format!("--s3-endpoint=127.0.0.1:{}", s3.port);
    let short = ["--s3", &endpoint, "--s3-insecure", "--s3-bucket=copies", "--s3-folder=my a+b"];
    let long = short.map(|flag| flag.replace("--s3", "--etcd-s3"));
    host.start(&long.each_ref().map(String::as_str));
    host.ready();

    let local = snapshot(&host, &["save", "--name=local", "--s3=false"]).expect("a snapshot");
    assert!(!local.contains("s3://"), "{local}");
    let said = snapshot(&host, &["save"]).expect("in both places");
    let url = format!("s3://copies/my a+b/{}", saved(&said));
    assert!(said.contains(&url), "{said}");
    let listed = snapshot(&host, &["ls", "--s3=false"]).expect("the list");
    assert!(listed.contains(&saved(&said)) && !listed.contains("s3://"), "{listed}");
    snapshot(&host, &["delete", &saved(&said), "--s3=false"]).expect("the folder's copy goes");
    host.stop();

    let token = format!(
        "--etcd-token={}",
        std::fs::read_to_string(host.server_dir().join("token")).expect("a token").trim()
    );
    std::fs::remove_dir_all(host.server_dir()).expect("a new machine");
    let listed = snapshot(&host, &[&["ls"][..], &short].concat()).expect("a list without a token");
    assert!(listed.contains(&url) && !listed.contains("local-"), "{listed}");
    let restored =
        snapshot(&host, &["restore", &url, &endpoint, "--s3-insecure", &token]).expect("a restore");
    assert!(restored.contains(&format!("Restored {url},")) && !restored.contains("WARNING"), "{restored}");
}
