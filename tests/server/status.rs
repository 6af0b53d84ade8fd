//! `skiff status`, and K3s's variables, on real servers.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use serde_json::{Value, json};

use super::datastores::{Etcd, two_servers};
use super::degraded::Running;
use super::*;

const RELEASE: &str = include_str!("../../VERSION").trim_ascii();
/// Its pods cannot run here.
const NO_TRAEFIK: &str = "disable: traefik";

/// Waits until the command exits with this code, and its report has these values at these JSON pointers.
pub(super) fn reports(host: &Host, flags: &[&str], code: i32, expected: &[(&str, Value)]) -> Value {
    let mut report = Value::Null;
    eventually(&format!("exit code {code} and {expected:?}"), || {
        let output = host.skiff(&[&["status", "-o", "json"], flags].concat());
        report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let fits = expected.iter().all(|(pointer, value)| report.pointer(pointer) == Some(value));
        if fits && output.status.code() == Some(code) {
            Ok(())
        } else {
            Err(format!("{}: {report:#}", output.status))
        }
    });
    report
}

/// Waits until the cluster is degraded, and the text has these parts.
fn names(host: &Host, flags: &[&str], parts: &[&str]) {
    eventually(&format!("degraded, with {parts:?}"), || {
        let output = host.skiff(&[&["status"], flags].concat());
        let page = String::from_utf8(output.stdout).unwrap();
        let fits = output.status.code() == Some(1) && parts.iter().all(|part| page.contains(part));
        if fits { Ok(()) } else { Err(page) }
    });
}

/// Mounts a small disk for the host's datastore, and returns its directory.
fn small_disk(host: &Host) -> String {
    let db = host.server_dir().join("db").display().to_string();
    host.script(&format!("umask 077; mkdir -p {db}; mount -t tmpfs -o size=400m,mode=700 tmpfs {db}"));
    db
}

#[test]
fn a_full_disk_of_one_member_is_reported_everywhere_and_lowers_the_tolerance() {
    let scratch = Scratch::new("status");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster_with(&lab, 2, NO_TRAEFIK, &[]);
    hosts.push(lab.host(3));
    let db = small_disk(&hosts[2]);
    give_token(&hosts[0], &hosts[2..]);
    hosts[2].start(&["--server", FIRST, "--disable=traefik"]);
    let check = ["--check=servers,datastore"];
    reports(&hosts[0], &check, 0, &[("/failureTolerance", json!(1))]);
    let agent = lab.host(4);
    let mut command = agent.command(env!("CARGO_BIN_EXE_skiff"));
    command.arg("agent").env("K3S_URL", FIRST).env("K3S_TOKEN", hosts[0].read("token"));
    let _running = Running::start(&agent, command);
    reports(&agent, &check, 0, &[("/servers/2/state", json!("ready"))]);

    hosts[2].script(&format!("! cat /dev/zero >{db}/fill"));
    for host in &hosts {
        names(host, &check, &[&format!("on s3: the disk of {db}/etcd is full"), "0 more servers may fail"]);
    }
    names(&agent, &check, &["server 10.77.0.3:6443 "]);
    hosts[2].script(&format!("rm {db}/fill"));
    reports(&hosts[0], &check, 0, &[("/failureTolerance", json!(1))]);
}

#[test]
fn a_ready_server_reports_its_failing_node_a_lost_lease_and_the_disk_of_sqlite() {
    let scratch = Scratch::new("status");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let db = small_disk(&host);
    host.set("SKIFF_DISABLE_AGENT", "false".to_owned());
    host.start(&["--datastore-endpoint=sqlite", "--disable=traefik"]);
    host.ready();
    names(&host, &[], &["node s1 is not registered", "on s1: the node runs no pods"]);
    let check = ["--check=servers,datastore"];
    reports(&host, &check, 0, &[("/leaders/0/holders", json!(["s1"]))]);

    let admin = host.server_dir().join("tls/client-admin").display().to_string();
    let patch = json!({"spec": {"holderIdentity": "gone", "leaseDurationSeconds": 600}});
    let patched = host.curl(&format!(
        "--cert {admin}.crt --key {admin}.key -X PATCH -H 'Content-Type: application/merge-patch+json' -d '{patch}' \
         {FIRST}/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler"
    ));
    assert!(patched.contains("gone"), "{patched}");
    names(&host, &check, &["no server holds the Lease kube-scheduler"]);

    host.script(&format!("fallocate -l 350M {db}/fill"));
    names(&host, &check, &[&format!("on s1: the disk of {db}/state.db is full")]);
}

#[test]
fn the_status_follows_three_servers_and_an_agent_through_an_outage() {
    let scratch = Scratch::new("status");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster_with(&lab, 3, NO_TRAEFIK, &[]);
    let state = |text: &str| json!(text);
    let healthy = [
        ("/datastore/kind", json!("embedded-etcd")),
        ("/datastore/voters", json!(3)),
        ("/servers/2/version", json!(RELEASE)),
        ("/servers/2/lag", json!(0)),
        ("/certificate/daysLeft", json!(364)),
        ("/snapshot", Value::Null),
        ("/nodes", json!([])),
        ("/failureTolerance", json!(1)),
    ];
    reports(&hosts[1], &[], 0, &healthy);

    let agent = lab.host(4);
    reports(&agent, &[], 4, &[("/health", json!("unknown"))]);
    let mut command = agent.command(env!("CARGO_BIN_EXE_skiff"));
    command.arg("agent").env("K3S_URL", FIRST).env("K3S_TOKEN", hosts[0].read("token"));
    let running = Running::start(&agent, command);
    let joined = [
        ("/local", json!({"role": "agent", "name": "s4", "running": true, "version": RELEASE})),
        ("/servers/2/state", state("ready")),
        ("/servers/2/version", json!(RELEASE)),
        ("/problems/0/message", json!("node s4 is not registered")),
    ];
    reports(&agent, &[], 1, &joined);
    names(&hosts[2], &[], &["node s4 is not registered", "on s4: the node runs no pods"]);
    let nodes = "https://10.77.0.1:6443/v1-skiff/status/nodes";
    assert_eq!(agent.curl(&format!("-o /dev/null -w %{{http_code}} {nodes}")), "401");
    drop(running);
    reports(&agent, &[], 1, &[("/problems/0/message", json!("the agent is not running on this host"))]);

    eventually("the first has saved the others' addresses", || {
        let saved =
            std::fs::read_to_string(hosts[0].server_dir().join("known-servers.json")).unwrap_or_default();
        if saved.contains("10.77.0.2:") && saved.contains("10.77.0.3:") { Ok(()) } else { Err(saved) }
    });
    hosts[0].stop();
    let stopped = [
        ("/problems/0/message", json!("server s1 is not running on this host")),
        ("/servers/1/state", state("ready")),
        ("/servers/2/state", state("ready")),
        ("/datastore/quorum", json!(true)),
    ];
    reports(&hosts[0], &[], 1, &stopped);
    reports(&hosts[2], &["--ignore=s1", "--check=servers"], 0, &[("/servers/0/state", state("down"))]);
    names(&hosts[2], &[], &["0 more servers may fail", "run: skiff node delete s1\n"]);

    hosts[1].kill();
    let no_quorum = [
        ("/servers/2/state", state("not-ready")),
        ("/datastore/leader", Value::Null),
        ("/problems/3/message", json!("etcd has no quorum: 1 of 3 voting members answer, and it needs 2")),
    ];
    reports(&hosts[2], &["--timeout=3s"], 3, &no_quorum);
    hosts[2].kill();
    reports(&hosts[2], &[], 3, &[("/datastore", Value::Null), ("/certificate/host", json!("s3"))]);
}

#[test]
fn a_server_on_sqlite_is_configured_by_k3s_variables_and_reports_snapshots_and_manifests() {
    let scratch = Scratch::new("status");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let copy = host.dir.join("new/kubeconfig");
    host.configure(NO_TRAEFIK);
    host.set("K3S_DATASTORE_ENDPOINT", "sqlite".to_owned());
    host.set("K3S_KUBECONFIG_OUTPUT", copy.display().to_string());
    host.set("K3S_KUBECONFIG_MODE", "640".to_owned());
    host.set("K3S_KUBECONFIG_GROUP", "root".to_owned());
    host.set("K3S_CLUSTER_SECRET", "hunter2".to_owned());
    host.start(&["--https-listen-port=7443"]);
    host.ready();
    let log = host.log();
    assert!(log.contains("K3S_CLUSTER_SECRET has no effect") && !log.contains("hunter2"), "{log}");
    assert_eq!(std::fs::metadata(&copy).unwrap().mode() & 0o777, 0o640);
    assert_eq!(std::fs::metadata(host.dir.join("new")).unwrap().permissions().mode() & 0o777, 0o755);

    reports(&host, &[], 0, &[("/datastore/kind", json!("sqlite")), ("/servers/0/name", json!("s1"))]);
    assert_eq!(
        host.skiff(&["token", "list", "-o", "yaml", "--server=https://127.0.0.1:7443"]).stdout,
        b"[]\n"
    );

    // The list of servers that an agent learns is the one that it was given.
    let agent = lab.host(2);
    let mut command = agent.command(env!("CARGO_BIN_EXE_skiff"));
    command.arg("agent").env("K3S_URL", "https://10.77.0.1:7443").env("K3S_TOKEN", host.read("token"));
    let running = Running::start(&agent, command);
    reports(&agent, &["--check=servers"], 0, &[("/servers/0/url", json!("https://10.77.0.1:7443"))]);
    drop(running);

    reports(&host, &["--max-snapshot-age=1h"], 1, &[("/problems/0/area", json!("snapshots"))]);
    let saved = host.skiff(&["etcd-snapshot", "save", "--etcd-server=https://127.0.0.1:7443"]);
    assert!(saved.status.success(), "{saved:?}");
    assert!(
        String::from_utf8_lossy(&saved.stderr).contains("K3S_KUBECONFIG_MODE has no effect"),
        "{saved:?}"
    );
    reports(&host, &["--max-snapshot-age=1h"], 0, &[("/snapshot/node", json!("s1"))]);

    std::fs::write(host.server_dir().join("manifests/mine.yaml"), "kind: [").unwrap();
    reports(&host, &[], 1, &[("/problems/0/name", json!("mine"))]);
    let page = String::from_utf8(host.skiff(&["status", "--timeout=60s"]).stdout).unwrap();
    assert!(
        page.contains("sqlite://") && page.contains("on-demand-s1-") && page.contains("Addon mine"),
        "{page}"
    );
    assert_eq!(host.skiff(&["status", "--check=node"]).status.code(), Some(2));
    let dir = host.dir.join("data").display().to_string();
    let checked = host.skiff(&["--data-dir", &dir, "certificate", "check", "--service=k3s-controller"]);
    assert!(
        String::from_utf8_lossy(&checked.stdout).starts_with("client-skiff-controller.crt"),
        "{checked:?}"
    );
}

#[test]
fn a_server_that_has_left_an_external_datastore_can_be_deleted() {
    let scratch = Scratch::new("status");
    let lab = Lab::new(scratch.path());
    let _etcd = Etcd::start(&lab, &[7]);
    let mut hosts = two_servers(&lab, &["--datastore-endpoint=http://10.77.0.7:2379"]);
    let servers = ["--check=servers"];
    // Whether its name was reserved depends on how far its node has started.
    hosts[0].skiff(&["node", "delete", "s2"]);
    reports(&hosts[0], &servers, 0, &[("/servers/1/name", json!("s2"))]);
    hosts[1].stop();
    reports(&hosts[0], &servers, 1, &[("/servers/1/state", json!("down"))]);
    let deleted = hosts[0].skiff(&["node", "delete", "s2"]);
    assert!(deleted.status.success(), "{deleted:?}");
    assert_eq!(reports(&hosts[0], &servers, 0, &[])["servers"].as_array().unwrap().len(), 1);
    names(&hosts[1], &["--server", FIRST], &["server s2 on this host is not part of the cluster"]);
}
