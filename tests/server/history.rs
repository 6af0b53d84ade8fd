//! `skiff history` and `skiff etcd-snapshot get` on an archive that is encrypted, incomplete, or only in a bucket.

use std::sync::Arc;

use skiff_backup::Repository;
use skiff_backup::place::Folder;
use skiff_test_support::Scratch;
use skiff_test_support::s3::S3Server;

use super::api;
use super::hosts::{Host, Lab, eventually};

const KEY: &str = "--etcd-snapshot-key-file=key";

/// A command's output, or its errors.
fn skiff(host: &Host, line: &str) -> Result<String, String> {
    let output = host.skiff(&line.split(' ').collect::<Vec<_>>());
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

fn start(host: &mut Host, flags: &str) {
    host.start(&flags.split_whitespace().collect::<Vec<_>>());
    host.ready();
}

/// Sets a label, and returns the revision of that write.
fn edit(host: &Host, value: &str) -> i64 {
    // `kubectl label` would print the previous resourceVersion.
    let patch = serde_json::json!({"metadata": {"labels": {"k": value}}});
    let line = format!("patch cm/app -p {patch} -o jsonpath={{.metadata.resourceVersion}}");
    api::good(host, &line, "").parse().expect("a revision")
}

fn label(host: &Host) -> String {
    api::good(host, "get cm/app -o jsonpath={.metadata.labels.k}", "")
}

#[test]
fn a_missing_key_a_damaged_file_and_a_gap_change_nothing_and_a_bucket_replaces_the_directory() {
    S3Server::install();
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let s3 = host.inside(|| runtime.block_on(S3Server::start(None)));
    host.inside(|| s3.make_bucket("copies"));
    host.script("umask 077; head -c 32 /dev/urandom | base64 > key");
    host.configure("etcd-snapshot-compression: zstd");
    let bucket = format!(
        "--etcd-s3 --etcd-s3-endpoint=127.0.0.1:{} --etcd-s3-insecure --etcd-s3-bucket=copies \
         --etcd-s3-access-key=me --etcd-s3-secret-key=hunter2",
        s3.port
    );
    let get = format!("etcd-snapshot get s3://copies/newest cm/app -o yaml {bucket}");

    start(&mut host, &format!("{KEY} {bucket} --etcd-snapshot-archive-interval=1s"));
    api::good(&host, "create configmap app", "");
    // The compactions also keep the increments of these edits from being merged.
    let [_, right, _] = ["first", "right", "wrong"].map(|value| {
        edit(&host, "between");
        let revision = edit(&host, value);
        eventually("the edit is in the bucket", || match skiff(&host, &format!("{get} {KEY}"))? {
            yaml if yaml.contains(&format!("k: {value}")) => Ok(()),
            yaml => Err(yaml),
        });
        host.etcdctl(&format!("compact {revision}")).expect("a compaction");
        revision
    });
    host.stop();

    assert!(skiff(&host, &format!("{get} {KEY}")).expect("it needs no server").contains("k: wrong"));
    let error = skiff(&host, &get).expect_err("it needs the key");
    assert!(error.contains("no key was given"), "{error}");

    let restore = format!("history restore cm/app --to-revision {right} --yes");
    let fails_with = |host: &Host, cause: &str| {
        let error = skiff(host, &restore).expect_err(cause);
        assert!(error.contains(cause), "{cause}: {error}");
        assert_eq!(label(host), "wrong");
    };
    start(&mut host, "");
    fails_with(&host, "no key was given");
    host.stop();

    start(&mut host, KEY);
    let dir = host.server_dir().join("db/snapshots");
    let mut files = runtime.block_on(Repository::new(vec![Arc::new(Folder::new(&dir))]).list()).found;
    // A merge that the stop has interrupted leaves a second one.
    files.retain(|file| file.since.is_some_and(|since| since < right) && file.revision >= right);
    for file in &files {
        let mut bytes = std::fs::read(dir.join(&file.name)).expect("an increment");
        bytes[100] ^= 1;
        std::fs::write(dir.join(&file.name), bytes).expect("an increment");
    }
    fails_with(&host, ".zst.enc is corrupt");
    for file in &files {
        std::fs::remove_file(dir.join(&file.name)).expect("an increment");
    }
    fails_with(&host, "is in a gap of the archive: archive-s1-");
    host.stop();

    std::fs::remove_dir_all(&dir).expect("the directory");
    start(&mut host, &format!("{KEY} {bucket}"));
    let listed = skiff(&host, "history cm/app --diff").expect("a listing");
    assert!(listed.contains("-    k: right\n+    k: between\n"), "{listed}");
    skiff(&host, &restore).expect("a restore");
    assert_eq!(label(&host), "right");
}
