//! The cluster's ID and epoch: a server serves no other data than its own unasked, and the older of two epochs stops.

use skiff_control_plane::identity::ClusterIdentity;
use skiff_control_plane::layout::Layout;
use skiff_test_support::Scratch;
use skiff_test_support::databases::{Disk, PostgresServer};
use skiff_test_support::wait::ensure;

use super::hosts::{Host, Lab, eventually};
use super::{FIRST, cluster, cluster_with};

fn held(host: &Host) -> ClusterIdentity {
    ClusterIdentity::held(&Layout::new(&host.dir.join("data"))).unwrap().unwrap()
}

/// Runs a script in the host's directory, with `skiff` as a command.
fn run(host: &Host, script: &str) -> String {
    host.script(&format!(
        "cd {}; skiff() {{ {} \"$@\"; }}; {script}",
        host.dir.display(),
        env!("CARGO_BIN_EXE_skiff")
    ))
}

fn serve(host: &mut Host, flags: &[&str]) -> ClusterIdentity {
    host.start(flags);
    host.ready();
    held(host)
}

/// Waits for an exit with this cause; returns the `--accept-datastore` that it advises.
#[track_caller]
fn refusal(host: &mut Host, cause: &str) -> String {
    let (code, log) = host.ended();
    assert!(code == Some(1) && log.contains(cause), "no {cause:?}: {log}");
    log.split_whitespace()
        .rfind(|word| word.starts_with("--accept-datastore="))
        .unwrap_or_default()
        .to_owned()
}

#[track_caller]
fn refused(host: &mut Host, flags: &[&str], cause: &str) -> String {
    host.start(flags);
    let advice = refusal(host, cause);
    assert!(!host.log().contains("ready: "), "{}", host.log());
    advice
}

#[test]
fn a_server_follows_its_data_and_serves_no_other_unasked() {
    let scratch = Scratch::new("identity");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.configure("token: secret");
    let first = serve(&mut host, &[]);
    let dir = host.dir.display().to_string();
    host.etcdctl(&format!("snapshot save {dir}/early")).unwrap();
    host.etcdctl("put later yes").unwrap();
    run(
        &host,
        "openssl req -new -newkey ed25519 -nodes -keyout node.key -subj /CN=n1 -outform DER -out node.csr 2>&1",
    );
    host.curl(&format!(
        "-u node:secret -H k3s-node-name:n1 -H k3s-node-password:p --data-binary @{dir}/node.csr -o {dir}/node.crt \
         {FIRST}/v1-k3s/client-kubelet.crt"
    ));
    let pods = |host: &Host| {
        let url = format!("{FIRST}/api/v1/pods?fieldSelector=spec.nodeName=n1");
        host.curl(&format!(
            "--cert {dir}/node.crt --key {dir}/node.key -o /dev/null -w '%{{http_code}}' '{url}'"
        ))
    };
    assert_eq!(pods(&host), "200");
    host.stop();

    let [empty, outdated, moved, dump] = ["empty", "outdated", "moved", "dump"]
        .map(|name| format!("--datastore-endpoint=sqlite://{dir}/{name}.db"));
    let early_advice = refused(&mut host, &[&empty], "is empty");
    run(&host, "skiff datastore migrate --from early --to sqlite://outdated.db");
    refused(&mut host, &[&outdated], "outdated copy");
    run(&host, "mv data/server/db unmounted");
    refused(&mut host, &[], "the embedded datastore is empty");
    run(&host, "mv -T unmounted data/server/db");

    run(&host, "skiff datastore migrate --from data/server/db/etcd --to sqlite://moved.db");
    let second = serve(&mut host, &[&moved]);
    assert!(second.id == first.id && second.epoch > first.epoch, "{first}; {second}");
    assert_eq!(pods(&host), "200");
    host.stop();
    run(&host, "for file in moved.db*; do cp $file dump${file#moved}; done");
    serve(&mut host, &[&moved]);
    refused(&mut lab.host(2), &[&dump, "--token=secret"], "still running");
    refused(&mut lab.host(3), &[&empty, "--server", FIRST], "one answers at --server");
    host.stop();
    refused(&mut host, &[&dump], "outdated copy");
    refused(&mut host, &[], "earlier epoch");
    let reset = run(&host, "cp -a data leftover; skiff server --cluster-reset --data-dir $PWD/leftover");
    assert!(reset.contains("WARNING: the cluster has continued at sqlite"), "{reset}");

    let advice = refused(&mut host, &[&empty, &early_advice], "is empty");
    assert_ne!(serve(&mut host, &[&empty, &advice]).id, first.id);
    assert_eq!(pods(&host), "503", "a node of the old cluster would stop its pods");
    run(&host, "skiff token create && rm empty.db* && ! skiff token create 2>&1");
    eventually("it names the cause", || ensure(host.log().contains("deleted or replaced"), host.log()));
    host.kill();
    refused(&mut host, &[&moved, &advice], "another cluster");
}

#[test]
fn the_older_epoch_stops_keeps_its_data_and_can_be_chosen_again() {
    let scratch = Scratch::new("identity");
    let lab = Lab::new(scratch.path());
    let (mut old, mut new) = (lab.host(1), lab.host(2));
    let first = serve(&mut old, &["--token=secret"]);
    old.etcdctl(&format!("snapshot save {}/snapshot", scratch.path().display())).unwrap();
    old.etcdctl("put later yes").unwrap();
    let restore = "skiff etcd-snapshot restore ../snapshot --token=secret";
    let (mut copy, declared) = (lab.host(3), lab.host(4));
    assert!(run(&copy, restore).contains("WARNING: the cluster is still running"));
    assert_ne!(serve(&mut copy, &[]).id, first.id);
    copy.stop();

    old.stop();
    run(&declared, &format!("{restore} --cluster-reset-new-id"));
    assert_ne!(held(&declared).id, first.id);
    run(&new, restore);
    assert_eq!(serve(&mut old, &[]), first);
    refused(&mut new, &[], "its cluster is running at https://10.77.0.1:6443");
    old.stop();
    let second = serve(&mut new, &[]);
    // Only the new side knows the other's address.
    old.start(&[]);
    let advice = refusal(&mut old, "--server https://10.77.0.2:6443");
    refused(&mut old, &[&advice], "still running at https://10.77.0.2:6443");
    new.stop();
    let advice = refused(&mut old, &[], "continues without it");

    let third = serve(&mut old, &[&advice]);
    assert!(third.id == first.id && third.epoch > second.epoch, "{second}; {third}");
    new.start(&["--server", FIRST]);
    eventually("it has joined", || match new.etcdctl("get later --print-value-only")?.trim() {
        "yes" if held(&new) == third => Ok(()),
        _ => Err(new.log()),
    });
}

#[test]
fn a_replaced_server_rejoins_despite_a_rotated_token_and_a_mount_at_its_data() {
    let scratch = Scratch::new("identity");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 2);
    run(&hosts[0], "skiff token rotate --new-token=the-second-token");
    eventually("both have it", || {
        Some(()).filter(|()| hosts[1].read("token").contains("second")).ok_or(String::new())
    });
    hosts.iter_mut().for_each(Host::kill);
    run(&hosts[0], "skiff server --cluster-reset");
    let reset = serve(&mut hosts[0], &[]);

    run(&hosts[1], "cd data/server/db; mount --bind etcd etcd");
    assert!(run(&hosts[1], "! skiff server --cluster-reset 2>&1").contains("is a mount point"));
    refused(&mut hosts[1], &["--server", FIRST], "move everything in it elsewhere");
    run(&hosts[1], "mkdir old; mv data/server/db/etcd/* old");
    assert_eq!(serve(&mut hosts[1], &["--server", FIRST]), reset);
}

#[test]
fn no_cluster_is_created_while_its_virtual_address_answers() {
    let scratch = Scratch::new("identity");
    let lab = Lab::new(scratch.path());
    let flags = ["--control-plane-vip=10.77.0.100"];
    let hosts = cluster_with(&lab, 1, "token: secret", &flags);
    let mut wiped = lab.host(2);
    refused(&mut wiped, &flags, "--server https://10.77.0.100:6443");
    assert_eq!(
        serve(&mut wiped, &[flags[0], "--token=secret", "--server=https://10.77.0.100:6443"]),
        held(&hosts[0])
    );
}

#[test]
fn a_copy_does_not_replace_the_original_in_its_database_unasked() {
    let scratch = Scratch::new("identity");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let postgres = host.inside(|| PostgresServer::start(Disk::Relaxed));
    let endpoint = format!("--datastore-endpoint={}", postgres.endpoint("skiff"));
    let original = serve(&mut host, &[&endpoint]);
    run(&host, "skiff etcd-snapshot save");
    host.stop();
    let restore = format!("skiff etcd-snapshot restore newest '{endpoint}' --cluster-reset-new-id");
    let refusal = run(&host, &format!("! {restore} 2>&1"));
    assert!(refusal.contains(&format!("holds {original}")), "{refusal}");
    run(&host, &format!("{restore} --accept-datastore={}", original.epoch));
    assert_ne!(serve(&mut host, &[&endpoint]).id, original.id);
}

#[test]
fn an_old_server_that_the_snapshot_does_not_list_is_told_by_its_peer() {
    let scratch = Scratch::new("identity");
    let lab = Lab::new(scratch.path());
    let (mut listed, mut later, mut new) = (lab.host(1), lab.host(2), lab.host(3));
    let endpoint = format!("--datastore-endpoint=sqlite://{}/old.db", scratch.path().display());
    let flags = [endpoint.as_str(), "--token=secret"];
    serve(&mut listed, &flags);
    run(&listed, "skiff etcd-snapshot save && cp data/server/db/snapshots/on-demand-* ../snapshot");
    serve(&mut later, &flags);
    listed.stop();
    run(&new, "skiff etcd-snapshot restore ../snapshot --token=secret");
    serve(&mut new, &[]);
    listed.start(&flags);
    refusal(&mut later, "continues without it");
}
