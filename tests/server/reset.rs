//! `skiff server --cluster-reset`: back to one server, from its data or a snapshot; and the
//! others, which come back.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use skiff_control_plane::pki::CertificateInfo;
use skiff_test_support::Scratch;
use skiff_test_support::settings::{number, scaled};

use super::hosts::{Host, Lab, eventually};
use super::rotation::ask;
use super::{FIRST, cluster};

/// Runs a reset to its end; answers whether it was done, and what it said.
fn reset(host: &Host, flags: &[&str]) -> (bool, String) {
    let output = host.skiff(&[&["server", "--cluster-reset"], flags].concat());
    let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), said(&output.stdout) + &said(&output.stderr))
}

/// Takes a snapshot of a running server into a file.
fn snapshot(host: &Host, name: &str) -> String {
    let path = host.dir.join(name).display().to_string();
    host.etcdctl(&format!("snapshot save {path}")).expect("a snapshot");
    path
}

fn value(host: &Host, key: &str) -> String {
    host.etcdctl(&format!("get {key} --print-value-only")).expect("a read").trim().to_owned()
}

/// Data that was moved aside.
fn aside(host: &Host) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(host.server_dir().join("db")).expect("server/db").flatten();
    let old = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("etcd-old-"));
    old.map(|entry| entry.path()).collect()
}

fn all_vote(hosts: &[Host]) {
    let expected: Vec<String> = hosts.iter().map(|host| format!("{} started", host.name)).collect();
    for host in hosts {
        eventually("every server has a vote", || match host.members()? {
            members if members == expected => Ok(()),
            members => Err(format!("{members:?}")),
        });
    }
}

#[test]
fn one_that_is_left_goes_on_alone_and_the_others_come_back() {
    let scratch = Scratch::new("reset");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    hosts[1].etcdctl("put kept here").expect("a write");
    let (done, said) = reset(&hosts[0], &[]);
    assert!(
        !done && said.contains("in use by another process") && said.contains("stop the server"),
        "{said}"
    );
    hosts.iter_mut().for_each(Host::kill);

    let (done, said) = reset(&hosts[0], &[]);
    assert!(done, "{said}");
    let old = aside(&hosts[0]);
    assert_eq!(old.len(), 1);
    for part in [&*old[0].display().to_string(), "--server https://10.77.0.1:6443", "without --cluster-reset"]
    {
        assert!(said.contains(part), "no {part:?}: {said}");
    }
    // A service that is started again with the flag still there.
    let (done, said) = reset(&hosts[0], &[]);
    assert!(!done && said.contains("was reset already") && said.contains("reset-flag"), "{said}");
    assert_eq!(aside(&hosts[0]), old);
    hosts[0].start(&[]);
    hosts[0].ready();
    assert_eq!(hosts[0].members().expect("members"), ["s1 started"]);
    assert_eq!(value(&hosts[0], "kept"), "here");
    assert!(!hosts[0].server_dir().join("db/reset-flag").exists());

    // One that is not told whom to join says what to do, and changes nothing.
    hosts[1].start(&[]);
    let (code, log) = hosts[1].ended();
    assert!(code == Some(1) && log.contains("--server https://10.77.0.1:6443"), "{log}");
    assert!(aside(&hosts[1]).is_empty());
    for host in &mut hosts[1..] {
        host.start(&["--server", FIRST]);
    }
    for host in &mut hosts[1..] {
        host.ready();
        assert!(host.log().contains("moved aside"), "{}", host.log());
        assert_eq!(aside(host).len(), 1);
        assert_eq!(value(host, "kept"), "here");
    }
    all_vote(&hosts);
    // What all three are now is no past of anybody.
    hosts.iter_mut().for_each(Host::kill);
    hosts[0].start(&[]);
    hosts[1].start(&["--server", FIRST]);
    hosts[2].start(&["--server", FIRST]);
    for host in &mut hosts {
        host.ready();
        assert!(!host.log().contains("moved aside"), "{}", host.log());
    }
}

#[test]
fn a_snapshot_is_restored_here_or_elsewhere_and_only_with_its_token() {
    let scratch = Scratch::new("reset");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 2);
    hosts[1].etcdctl("put greeting hello").expect("a write");
    let path = snapshot(&hosts[1], "snapshot");
    hosts[1].etcdctl("put greeting later").expect("a write");
    hosts.iter_mut().for_each(Host::stop);
    let restore = format!("--cluster-reset-restore-path={path}");

    let bytes = std::fs::read(&path).expect("the snapshot");
    let write = |name: &str, bytes: &[u8]| {
        let path = hosts[0].dir.join(name);
        std::fs::write(&path, bytes).expect("a file");
        format!("--cluster-reset-restore-path={}", path.display())
    };
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    let fresh = lab.host(9);
    for (host, flags, part) in [
        (&hosts[0], vec![&*restore, "--token=wrong"], "another token"),
        (&fresh, vec![&*restore, "--token=wrong"], "another token"),
        (&fresh, vec![&*restore], "none was given"),
        (&hosts[0], vec![&*write("truncated", &bytes[..bytes.len() - 100])], "the file is truncated"),
        (&hosts[0], vec![&*write("shorter", &bytes[..bytes.len() - 4096])], "checksum"),
        (&hosts[0], vec![&*write("flipped", &flipped)], "checksum"),
        (&hosts[0], vec!["--cluster-reset-restore-path=/nowhere"], "/nowhere"),
    ] {
        let before = std::fs::read_dir(host.server_dir().join("db")).map_or(0, Iterator::count);
        let (done, said) = reset(host, &flags);
        assert!(!done && said.contains(part), "{flags:?}: {said}");
        assert!(!said.contains("=wrong") && aside(host).is_empty(), "{said}");
        let after = std::fs::read_dir(host.server_dir().join("db")).map_or(0, Iterator::count);
        assert_eq!(after, before, "{flags:?} left something");
        assert!(!fresh.server_dir().join("tls").exists());
    }

    // A host that nobody has heard of needs the snapshot and the token.
    let mut fresh = fresh;
    let token = hosts[0].read("token");
    let (done, said) = reset(&fresh, &[&restore, "--token", &token]);
    assert!(done && said.contains("revision"), "{said}");
    fresh.start(&[]);
    fresh.ready();
    assert_eq!(value(&fresh, "greeting"), "hello");
    assert_eq!(
        (fresh.read("token"), fresh.read("tls/server-ca.key")),
        (token, hosts[0].read("tls/server-ca.key"))
    );
    assert_eq!(fresh.members().expect("members"), ["s9 started"]);
    fresh.stop();

    let (done, said) = reset(&hosts[0], &[&restore, "--bump-revision=1000000"]);
    assert!(done, "{said}");
    hosts[0].start(&[]);
    hosts[0].ready();
    assert_eq!(value(&hosts[0], "greeting"), "hello");
    let status = hosts[0].etcdctl("get greeting -w json").expect("a read");
    let revision = status.split("\"revision\":").nth(1).and_then(|rest| rest.split([',', '}']).next());
    assert!(revision.and_then(|text| text.parse::<i64>().ok()).is_some_and(|at| at > 1_000_000), "{status}");
    hosts[1].start(&["--server", FIRST]);
    hosts[1].ready();
    assert_eq!((value(&hosts[1], "greeting"), aside(&hosts[1]).len()), ("hello".to_owned(), 1));
    all_vote(&hosts);
}

/// Runs a drill and then the restore, which must agree; returns the restore's output.
fn drill_and_restore(host: &Host, arguments: &[&str]) -> Result<String, String> {
    let [drill, restore] =
        ["drill", "restore"].map(|command| ask(host, &[&["etcd-snapshot", command], arguments].concat()));
    assert_eq!(drill.is_ok(), restore.is_ok(), "{drill:?}\n{restore:?}");
    restore
}

#[test]
fn a_snapshot_is_known_after_rotations_and_brings_its_settings_to_a_reinstalled_server() {
    let scratch = Scratch::new("reset");
    let lab = Lab::new(scratch.path());
    let (mut old, mut new) = (lab.host(1), lab.host(2));
    old.start(&["--token=the-first", "--cluster-domain=shop.internal", "--service-cidr=10.99.0.0/16"]);
    new.start(&[]);
    old.ready();
    let early = snapshot(&old, "early");
    assert!(ask(&old, &["token", "rotate"]).expect("a token").contains("Keep the old token"));
    assert!(ask(&old, &["certificate", "rotate-ca"]).expect("CAs").contains("Take a snapshot"));
    eventually("the old CAs are dropped", || {
        ask(&old, &["certificate", "rotate-ca", "--drop-old"]).map(drop)
    });
    let late = snapshot(&old, "late");
    old.stop();

    let said = drill_and_restore(&old, &[&early]).expect_err("its token is nowhere");
    assert!(said.contains("another token"), "{said}");
    let said = drill_and_restore(&old, &[&early, "-t=the-first"]).expect("its own snapshot");
    assert!(said.contains(r#"--cluster-domain is the default here and was "shop.internal""#), "{said}");
    old.configure("token: long-outdated");
    ask(&old, &["etcd-snapshot", "drill", &late]).expect("the replaced token was kept");

    new.ready();
    new.stop();
    let said = drill_and_restore(&new, &[&early, "-t=the-first"]).expect_err("it has founded a cluster");
    let remedy = said.split(' ').find(|word| word.starts_with("--accept-datastore=")).expect(&said);
    let said = drill_and_restore(&new, &[&early, "-t=the-first", remedy]).expect("the remedy");
    assert!(said.contains("--cluster-domain=shop.internal --service-cidr=10.99.0.0/16\n"), "{said}");
    // A flag wins over the snapshot, and without it the default is back.
    for (flags, domain) in [(&["--cluster-domain=other"][..], "other"), (&[], "cluster.local")] {
        new.start(flags);
        new.ready();
        let pem = new.read("tls/serving-kube-apiserver.crt");
        let names = CertificateInfo::all(pem.as_bytes()).expect("a certificate").remove(0).names;
        for name in ["10.99.0.1".to_owned(), format!("kubernetes.default.svc.{domain}")] {
            assert!(names.contains(&name), "{names:?}");
        }
        assert!(new.log().contains("--cluster-domain is "), "{}", new.log());
        new.stop();
    }
}

#[test]
fn a_restore_that_is_killed_leaves_the_old_data_or_the_new() {
    let scratch = Scratch::new("reset");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.start(&[]);
    host.ready();
    host.etcdctl("put state new").expect("a write");
    let path = snapshot(&host, "snapshot");
    host.etcdctl("put state old").expect("a write");
    let restore = format!("--cluster-reset-restore-path={path}");
    // What a whole one takes tells when to kill.
    host.stop();
    let begun = std::time::Instant::now();
    let (done, said) = reset(&host, &[&restore]);
    assert!(done, "{said}");
    let whole = begun.elapsed();
    host.start(&[]);
    host.ready();
    let attempts: u32 = number("SKIFF_RESET_KILLS", scaled(3, 12));
    let (mut old, mut new) = (0, 0);
    for attempt in 1..=attempts {
        host.etcdctl("put state old").expect("a write");
        host.stop();
        let mut command = host.command(env!("CARGO_BIN_EXE_skiff"));
        let mut running =
            command.args(["server", "--cluster-reset", &restore]).spawn().expect("skiff server starts");
        std::thread::sleep(
            whole.mul_f64(f64::from(attempt) / f64::from(attempts)) + Duration::from_millis(1),
        );
        // It may have ended by itself.
        let _ = kill_process(Pid::from_child(&running), Signal::KILL);
        running.wait().expect("its end");
        if attempt % 3 == 0 {
            // Another restore takes over what this one left.
            let (done, said) = reset(&host, &[&restore]);
            assert!(done || said.contains("was reset already"), "{said}");
        }
        host.start(&[]);
        host.ready();
        match value(&host, "state").as_str() {
            "old" => old += 1,
            "new" => new += 1,
            other => panic!("{other:?} after attempt {attempt}"),
        }
        // They add up.
        for old in aside(&host) {
            std::fs::remove_dir_all(old).expect("data that nobody needs");
        }
        let left = std::fs::read_dir(host.server_dir().join("db")).expect("server/db").flatten();
        let left: Vec<_> = left.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        assert!(!left.iter().any(|name| name.starts_with("etcd-new") || name == "reset-switch"), "{left:?}");
    }
    println!("{old} times the old state, {new} times the new; a whole restore takes {whole:?}");
}
