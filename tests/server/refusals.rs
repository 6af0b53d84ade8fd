//! Servers that must not join, nor go on, as they are: each is told why, and nothing is
//! changed on either side. And clocks that are not the same, which is told.

use std::path::Path;
use std::process::Command;

use skiff_test_support::{Scratch, clock::Clock};

use super::hosts::{Host, Lab, eventually};
use super::{FIRST, cluster};

/// A clock of a host's own, which can be moved while programs run.
fn clock_of(host: &mut Host) -> Clock {
    let clock = Clock::new(&host.dir).expect("a clock");
    for (name, value) in clock.environment() {
        host.set(name, value);
    }
    clock
}

/// Every file below a folder, with size and time; but for locks, which name a process.
fn files(dir: &Path) -> Vec<String> {
    let listed = Command::new("find")
        .arg(dir)
        .args(["-type", "f", "!", "-name", "LOCK", "-printf", "%P %s %T@\n"])
        .output();
    let mut lines: Vec<String> =
        String::from_utf8_lossy(&listed.expect("find runs").stdout).lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn data_of_another_cluster_is_left_alone() {
    let scratch = Scratch::new("refusals");
    let lab = Lab::new(scratch.path());
    let [mut first, mut other] = [lab.host(1), lab.host(2)];
    for host in [&mut first, &mut other] {
        host.start(&[]);
        host.ready();
    }
    other.etcdctl("put mine stays").expect("a write");
    other.stop();
    let before = files(&other.server_dir());
    let (full, short) =
        (first.read("token"), first.read("token").rsplit_once(':').expect("a token").1.to_owned());
    for token in [full, short] {
        other.start(&["--server", FIRST, "--token", &token]);
        let (code, log) = other.ended();
        assert!(
            code == Some(1) && log.contains("belongs to a different cluster than https://10.77.0.1:6443"),
            "{log}"
        );
        assert_eq!(files(&other.server_dir()), before);
        assert_eq!(first.members().expect("members"), ["s1 started"]);
    }
    // By itself it is what it was. Its own token names its own cluster.
    other.start(&[]);
    other.ready();
    assert_eq!(other.etcdctl("get mine --print-value-only").as_deref(), Ok("stays\n"));
}

#[test]
fn flags_that_belong_together_are_refused_alone() {
    let scratch = Scratch::new("refusals");
    let lab = Lab::new(scratch.path());
    let host = lab.host(1);
    let refused = host.skiff(&["server", "--cluster-reset-restore-path=/backup"]);
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && said.contains("--cluster-reset-restore-path"), "{said}");
    assert!(!host.server_dir().exists());
}

#[test]
fn a_bootstrap_token_that_has_ended_lets_no_agent_in() {
    let scratch = Scratch::new("refusals");
    let lab = Lab::new(scratch.path());
    let [mut first, agent] = [lab.host(1), lab.host(2)];
    first.start(&[]);
    first.ready();
    let data = first.dir.join("data").display().to_string();
    let made = first.skiff(&["token", "create", "--ttl=1s", "--data-dir", &data]);
    let token = String::from_utf8_lossy(&made.stdout).trim().to_owned();
    let id = token.split("::").last().and_then(|text| text.split('.').next()).expect("an id").to_owned();
    // An agent that gets in meanwhile has a certificate and needs no token.
    eventually("the token has ended", || {
        let listed = first.skiff(&["token", "list", "--data-dir", &data]);
        let said = String::from_utf8_lossy(&listed.stdout).into_owned();
        match listed.status.success() && !said.contains(&id) {
            true => Ok(()),
            false => Err(format!("{said}{}", String::from_utf8_lossy(&listed.stderr))),
        }
    });
    let refused = agent
        .command("timeout")
        .args(["60", env!("CARGO_BIN_EXE_skiff"), "agent", "--server", FIRST, "--token", &token])
        .output()
        .expect("skiff runs");
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(1) && said.contains("token") && said.contains("exiting with an error"),
        "{:?}: {said}",
        refused.status
    );
}

#[test]
fn a_clock_that_is_far_off_is_refused_and_one_that_is_off_is_told() {
    let scratch = Scratch::new("refusals");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 2);
    let mut third = lab.host(3);
    let clock = clock_of(&mut third);
    let token = hosts[0].read("token");
    let join = ["--server", FIRST, "--token", &token];
    for (seconds, part) in [(7200 + 90, "2 hours 1 minute ahead of"), (-86_400 - 90, "1 day 1 minute behind")]
    {
        clock.ahead(seconds).expect("a clock");
        third.start(&join);
        let (code, log) = third.ended();
        assert!(code == Some(1) && log.contains(part) && log.contains("set the clock"), "{log}");
        assert!(
            !third.server_dir().join("tls").exists() && !third.server_dir().join("db/etcd/member").exists()
        );
        assert_eq!(hosts[0].members().expect("members"), ["s1 started", "s2 started"]);
    }
    clock.ahead(60).expect("a clock");
    third.start(&join);
    third.ready();
    assert!(third.log().contains("clock is 1 minute"), "{}", third.log());
    hosts.push(third);
    // Whoever leads tells of it, until it is right again.
    let metric = |wanted: &dyn Fn(f64) -> bool| {
        let pages = hosts.iter().map(|host| host.curl("http://127.0.0.1:2381/metrics"));
        let lines = pages.flat_map(|page| page.lines().map(str::to_owned).collect::<Vec<_>>());
        let told = lines.filter(|line| line.starts_with("skiff_member_clock_difference_seconds{"));
        let told: Vec<f64> = told.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        match told.iter().any(|seconds| wanted(*seconds)) {
            true => Ok(()),
            false => Err(format!("{told:?}")),
        }
    };
    eventually("the metric tells", || metric(&|seconds| (50.0..70.0).contains(&seconds.abs())));
    assert!(hosts.iter().any(|host| host.log().contains("clock skew detected")));
    clock.ahead(0).expect("a clock");
    eventually("the metric is right again", || metric(&|seconds| seconds.abs() < 1.0));

    // A clock that runs away makes this server's certificates bad, and nothing else.
    clock.ahead(400 * 86_400).expect("a clock");
    hosts[0].etcdctl("put a b").expect("two of three are a majority");
    clock.ahead(0).expect("a clock");
    eventually("it is back", || hosts[2].etcdctl("get a --print-value-only").map(drop));
    hosts[2].pid();
}
