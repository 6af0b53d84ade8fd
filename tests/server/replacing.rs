//! Removing and replacing servers. These hosts run no kubelet, so the tests create the Nodes.

use serde_json::json;
use skiff_test_support::Scratch;
use skiff_test_support::databases::{Disk, PostgresServer, give};
use skiff_testbed::{expect_eq, require};

use super::datastores::two_servers;
use super::hosts::{Host, Lab, eventually};
use super::{FIRST, api, cluster_with, give_token};

const NO_TRAEFIK: &str = "disable: traefik";
const FINALIZER: &str = "wrangler.cattle.io/managed-etcd-controller";
const REASON: &str = r#"{.status.conditions[?(@.type=="EtcdIsVoter")].reason}"#;

fn kubectl(host: &Host, line: &str) -> Result<String, String> {
    let (succeeded, text) = api::run(host, line, "");
    if succeeded { Ok(text) } else { Err(text) }
}

fn annotation(name: &str) -> String {
    format!(r"{{.metadata.annotations.etcd\.k3s\.cattle\.io/{name}}}")
}

fn node_shows(host: &Host, node: &str, path: &str, expected: &str) {
    eventually(&format!("{path} of {node}"), || {
        expect_eq(kubectl(host, &format!("get node {node} -o jsonpath={path}"))?, expected)
    });
}

fn create_node(host: &Host, name: &str, finalizers: &[&str]) {
    let node =
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "finalizers": finalizers}});
    api::good(host, "create --validate=false -f -", &node.to_string());
}

fn create_server_nodes(host: &Host, names: &[&str]) {
    for name in names {
        create_node(host, name, &[]);
        node_shows(host, name, "{.metadata.finalizers[0]}", FINALIZER);
    }
}

fn has_voters(host: &Host, names: &[&str]) {
    let expected: Vec<String> = names.iter().map(|name| format!("{name} started")).collect();
    eventually("the voters", || expect_eq(host.members()?, expected.clone()));
}

/// Waits until a server lists these servers, and no other.
fn has_servers(host: &Host, names: &[&str]) {
    eventually("the servers", || {
        let text = std::fs::read(host.server_dir().join("known-servers.json")).map_err(|e| e.to_string())?;
        let known: serde_json::Value = serde_json::from_slice(&text).unwrap();
        let listed =
            known["servers"].as_array().unwrap().iter().map(|server| server["name"].as_str().unwrap());
        expect_eq(listed.collect::<Vec<_>>(), names)
    });
}

fn logs(host: &Host, part: &str) {
    eventually(part, || require(host.log().contains(part), host.log()));
}

fn node_delete(host: &Host, name: &str) -> Result<(), String> {
    let output = host.skiff(&["node", "delete", name]);
    require(output.status.success(), String::from_utf8_lossy(&output.stderr))
}

/// The number of members whose data was moved aside.
fn old_data(host: &Host) -> usize {
    let entries = std::fs::read_dir(host.server_dir().join("db")).unwrap().flatten();
    let old = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("etcd-old-"));
    old.filter(|entry| entry.path().join("member/metadata").exists()).count()
}

fn restart(host: &mut Host, flags: &[&str]) {
    host.start(flags);
    host.ready();
}

#[test]
fn deleting_all_nodes_removes_no_voter_and_one_deletion_waits_for_the_quorum_through_restarts() {
    let scratch = Scratch::new("replacing");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster_with(&lab, 3, NO_TRAEFIK, &[]);
    create_server_nodes(&hosts[0], &["s1", "s2", "s3"]);
    // All at once, and in a loop that waits for each.
    for commands in [&["--all"][..], &["s1", "s2", "s3"]] {
        has_voters(&hosts[0], &["s1", "s2", "s3"]);
        for nodes in commands {
            api::good(&hosts[0], &format!("delete node {nodes} --timeout=90s"), "");
        }
        create_server_nodes(&hosts[0], &["s1", "s2", "s3"]);
    }
    node_shows(&hosts[0], "s3", REASON, "MemberNotLearner");

    // No connection is reset, so the leader still counts s3 as connected.
    lab.plug(&hosts[2], false);
    api::good(&hosts[0], "delete node s2 --wait=false", "");
    logs(&hosts[0], "cannot remove server s2: the remaining servers would have no quorum");
    hosts.iter_mut().for_each(Host::kill);
    lab.plug(&hosts[2], true);
    hosts[..2].iter_mut().for_each(|host| host.start(&[]));
    hosts[..2].iter_mut().for_each(Host::ready);
    has_voters(&hosts[0], &["s1", "s2", "s3"]);

    api::good(&hosts[0], "delete node s3 --wait=false", "");
    has_voters(&hosts[0], &["s1"]);
    eventually("the Nodes are gone", || expect_eq(kubectl(&hosts[0], "get nodes -o name")?, "node/s1"));
    assert_eq!(
        hosts[0].etcdctl("get --prefix --keys-only /skiff/server/").unwrap().trim(),
        "/skiff/server/s1"
    );

    // It was down when it was removed.
    restart(&mut hosts[2], &["--server", FIRST]);
    has_voters(&hosts[0], &["s1", "s3"]);
    assert_eq!(old_data(&hosts[2]), 1);
}

#[test]
fn the_first_server_leaves_by_annotation_and_never_creates_a_second_cluster() {
    let scratch = Scratch::new("replacing");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster_with(&lab, 2, NO_TRAEFIK, &[]);
    create_server_nodes(&hosts[1], &["s1"]);
    let name = hosts[0].read("db/etcd/name");
    node_shows(&hosts[1], "s1", &annotation("node-name"), &name);
    api::good(&hosts[1], "annotate node s1 etcd.k3s.cattle.io/remove=true", "");
    assert_eq!(hosts[0].ended().0, Some(1));
    node_shows(&hosts[1], "s1", &annotation("removed-node-name"), &name);
    node_shows(&hosts[1], "s1", REASON, "NotAMember");

    hosts[1].stop();
    hosts[0].start(&[]);
    logs(&hosts[0], "waiting for a server of the cluster");
    hosts[0].stop();
    assert_eq!(old_data(&hosts[0]), 0);
    // As after a crash that followed the move.
    let db = hosts[0].server_dir().join("db");
    std::fs::rename(db.join("etcd"), db.join("etcd-old-1")).unwrap();
    hosts[0].start(&[]);
    logs(&hosts[0], "waiting for a server of the cluster");
    restart(&mut hosts[1], &[]);
    hosts[0].ready();
    node_shows(&hosts[0], "s1", &annotation("remove"), "false");
    node_shows(&hosts[0], "s1", REASON, "MemberNotLearner");
    has_voters(&hosts[0], &["s1", "s2"]);
}

#[test]
fn the_only_server_stays_whatever_its_name() {
    let scratch = Scratch::new("replacing");
    let lab = Lab::new(scratch.path());
    let mut host = cluster_with(&lab, 1, NO_TRAEFIK, &[]).remove(0);
    // As in a datastore of K3s.
    for name in ["s1", "attic", "worker"] {
        create_node(&host, name, &["wrangler.cattle.io/node", FINALIZER]);
    }
    host.stop();
    restart(&mut host, &["--node-name=attic"]);
    assert_eq!(
        host.etcdctl("get --prefix --keys-only /skiff/server/").unwrap().trim(),
        "/skiff/server/attic"
    );
    assert!(node_delete(&host, "attic").unwrap_err().contains("the only voting member"));
    api::good(&host, "annotate node attic etcd.k3s.cattle.io/remove=true", "");
    node_shows(&host, "attic", &annotation("remove"), "false");
    api::good(&host, "delete node --all --timeout=90s", "");
    has_servers(&host, &["attic"]);
    host.etcdctl("put still writable").unwrap();
}

#[test]
#[ignore = "run by make soak"]
fn a_dead_voter_is_removed_once_it_is_replaced_soak() {
    let scratch = Scratch::new("replacing");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster_with(&lab, 3, NO_TRAEFIK, &["--etcd-dead-member-timeout=10s"]);
    create_server_nodes(&hosts[0], &["s3"]);
    hosts[2].kill();
    node_shows(&hosts[0], "s3", REASON, "Unhealthy");
    has_voters(&hosts[0], &["s1", "s2", "s3"]);
    hosts.push(lab.host(4));
    give_token(&hosts[0], &hosts[3..]);
    restart(&mut hosts[3], &["--server", FIRST, "--disable=traefik", "--etcd-dead-member-timeout=10s"]);
    has_voters(&hosts[0], &["s1", "s2", "s4"]);
    node_shows(&hosts[0], "s3", REASON, "NotAMember");

    // One more loss, of a disk: the server takes its own place.
    hosts[1].kill();
    eventually("writes go on", || hosts[0].etcdctl("put still writable").map(drop));
    std::fs::remove_dir_all(hosts[1].server_dir()).unwrap();
    restart(&mut hosts[1], &["--server", FIRST]);
    has_voters(&hosts[1], &["s1", "s2", "s4"]);
}

#[test]
fn a_service_removes_itself_stays_out_and_returns_without_a_member() {
    let scratch = Scratch::new("replacing");
    let lab = Lab::new(scratch.path());
    let mut hosts = [lab.host(1), lab.host(2)];
    hosts[0].set("RC_SVCNAME", "skiff".to_owned());
    restart(&mut hosts[0], &[]);
    give_token(&hosts[0], &hosts[1..]);
    restart(&mut hosts[1], &["--server", FIRST]);
    node_delete(&hosts[0], "s1").unwrap();
    logs(&hosts[0], "restart it to join again");
    has_voters(&hosts[1], &["s2"]);
    hosts[0].stop();

    restart(&mut hosts[0], &["--disable-etcd", "--server=https://10.77.0.2:6443"]);
    assert_eq!(old_data(&hosts[0]), 1);
    create_server_nodes(&hosts[1], &["s1"]);
    assert!(node_delete(&hosts[1], "s1").unwrap_err().contains("it is running"));
    has_servers(&hosts[1], &["s1", "s2"]);
    hosts[0].stop();
    api::good(&hosts[1], "delete node s1 --timeout=90s", "");
    has_servers(&hosts[1], &["s2"]);
}

#[test]
#[ignore = "run by make soak"]
fn a_server_on_a_database_leaves_when_it_stops_after_its_node_was_deleted_soak() {
    let scratch = Scratch::new("replacing");
    let lab = Lab::new(scratch.path());
    let hba = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&hba, "local all all scram-sha-256\nhost all all all scram-sha-256\n").unwrap();
    give(hba.path(), "postgres");
    let settings = ["listen_addresses=*", &format!("hba_file={}", hba.path().display())];
    let home = lab.host(9);
    let postgres = home.inside(|| PostgresServer::start_with(Disk::Durable, &settings));
    let endpoint = format!(
        "--datastore-endpoint=postgres://postgres:postgres@10.77.0.9:{}/skiff?sslmode=disable",
        postgres.port
    );
    let mut hosts = two_servers(&lab, &[&endpoint]);
    create_server_nodes(&hosts[0], &["s2"]);
    node_shows(&hosts[0], "s2", REASON, "");
    api::good(&hosts[0], "delete node s2 --timeout=90s", "");
    assert!(node_delete(&hosts[0], "s2").unwrap_err().contains("it is running"));
    hosts.iter_mut().for_each(Host::stop);
    restart(&mut hosts[0], &[&endpoint]);
    has_servers(&hosts[0], &["s1"]);
    restart(&mut hosts[1], &[&endpoint]);
    has_servers(&hosts[0], &["s1", "s2"]);

    // Unreachable from the other, yet running.
    hosts[0].script("ip route add blackhole 10.77.0.2");
    node_delete(&hosts[0], "s2").unwrap();
    logs(&hosts[1], "has registered again");
    has_servers(&hosts[0], &["s1", "s2"]);
}
