//! `--control-plane-vip`: one host has the address, and clients follow it through every failure of that host.

use rustix::process::Signal;
use skiff_test_support::Scratch;
use skiff_test_support::databases::certificates::Certificates;
use skiff_test_support::databases::{Disk, PostgresServer, give};
use skiff_testbed::expect_eq;

use super::datastores::{Etcd, two_servers};
use super::degraded::Running;
use super::hosts::{Host, Lab, eventually};
use super::rotation::ask;
use super::{FIRST, cluster_with, give_token};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
const IPV4: &str = "10.77.0.100";
const IPV6: &str = "fd77::100";

fn flag(ip: &str) -> String {
    format!("--control-plane-vip={ip}")
}

fn url(ip: &str) -> String {
    if ip.contains(':') { format!("https://[{ip}]:6443") } else { format!("https://{ip}:6443") }
}

fn has(host: &Host, ip: &str) -> bool {
    !host.script(&format!("ip -o address show to {ip}")).is_empty()
}

/// The host that has the address. Panics if two do.
fn holder(hosts: &[Host], ip: &str) -> Option<usize> {
    let holders: Vec<usize> = (0..hosts.len()).filter(|index| has(&hosts[*index], ip)).collect();
    // It may have moved between two looks.
    assert!(holders.len() < 2 || !has(&hosts[holders[0]], ip), "{holders:?} have {ip}");
    holders.last().copied()
}

/// A host whose neighbour entries never age, so that it follows the address only by announcements.
fn client(lab: &Lab) -> Host {
    let client = lab.host(8);
    client.script(
        "ip address add fd77::8/64 dev eth0 nodad
         for table in arp_cache ndisc_cache; do
             ip ntable change name $table dev eth0 base_reachable 3600000 delay_probe 3600000
         done",
    );
    client
}

/// A request of the admin that verifies the server's certificate.
fn get(client: &Host, server: &Host, url: &str) -> Result<String, String> {
    let mut curl = client.command("curl");
    curl.args(["-sSfg", "--noproxy", "*", "--connect-timeout", "3", "--max-time", "30", url]);
    for (flag, file) in
        [("--cacert", "server-ca.crt"), ("--cert", "client-admin.crt"), ("--key", "client-admin.key")]
    {
        curl.arg(flag).arg(server.server_dir().join("tls").join(file));
    }
    skiff_test_support::hosts::done(&mut curl).map_err(|error| error.to_string())
}

/// Waits until the API answers at the address, on another host than `failed`; returns that host.
fn served(client: &Host, hosts: &[Host], ip: &str, failed: Option<usize>) -> usize {
    let mut found = None;
    eventually("the API answers at the virtual address", || {
        found = holder(hosts, ip).filter(|index| Some(*index) != failed);
        let index = found.ok_or_else(|| hosts.iter().map(Host::log).collect::<Vec<_>>().join("\n"))?;
        get(client, &hosts[index], &format!("{}/api/v1/namespaces/default", url(ip))).map(drop)
    });
    found.unwrap()
}

/// Waits for a line with all these parts.
fn shows(parts: &[&str], text: impl Fn() -> String) {
    eventually(&format!("a line with {parts:?}"), || match text() {
        text if text.lines().any(|line| parts.iter().all(|part| line.contains(part))) => Ok(()),
        text => Err(text),
    });
}

fn status(host: &Host) -> String {
    ask(host, &["status"]).unwrap_or_else(|text| text)
}

#[test]
fn servers_join_through_the_address_and_it_leaves_a_frozen_killed_or_stopped_one() {
    let scratch = Scratch::new("vip");
    let lab = Lab::new(scratch.path());
    let (client, mut hosts) = (client(&lab), [1, 2, 3].map(|number| lab.host(number)));
    for host in &mut hosts {
        host.configure(&format!("control-plane-vip: {IPV4}\nsupervisor-metrics: true"));
        // Nothing listens there: Skiff's own requests need no NO_PROXY.
        host.set("HTTPS_PROXY", "http://127.0.0.1:3128".to_owned());
    }
    let join = ["--server", &url(IPV4)];
    hosts[0].start(&[]);
    hosts[0].ready();
    give_token(&hosts[0], &hosts[1..]);
    hosts[1..].iter_mut().for_each(|host| host.start(&join));
    for host in &mut hosts {
        host.ready();
        // etcdctl would use it.
        host.set("HTTPS_PROXY", String::new());
    }
    shows(&["s1 started,s2 started,s3 started."], || hosts[0].members().unwrap_or_default().join(",") + ".");

    let frozen = served(&client, &hosts, IPV4, None);
    hosts[frozen].signal(Signal::STOP);
    served(&client, &hosts, IPV4, Some(frozen));
    hosts[frozen].signal(Signal::CONT);
    eventually("the status and the metrics name the holder", || {
        let holder = holder(&hosts, IPV4).ok_or("no holder")?;
        for (index, host) in hosts.iter().enumerate() {
            let metrics = get(&client, host, &format!("{}/metrics", url(&host.address())))?;
            let gauge = format!("skiff_control_plane_vip_held {}", u8::from(index == holder));
            metrics.lines().find(|line| *line == gauge).ok_or(format!("{}: no {gauge}", host.name))?;
        }
        let text = status(&hosts[frozen]);
        let named = text.lines().any(|line| line.contains(IPV4) && line.contains(&hosts[holder].name));
        if named { Ok(()) } else { Err(text) }
    });

    // It starts again while its host still has the address, which is then the source of the route to --server.
    let killed = served(&client, &hosts, IPV4, None);
    hosts[killed].kill();
    hosts[killed].start(&join);
    hosts[killed].ready();
    shows(&["ready: other servers join", &url(&hosts[killed].address())], || hosts[killed].log());
    // The new process also answers at the address that the old one left, until that expires.
    shows(&["skiff_control_plane_vip_held 1"], || {
        get(&client, &hosts[0], &format!("{}/metrics", url(IPV4))).unwrap_or_else(|error| error)
    });

    let stopped = served(&client, &hosts, IPV4, None);
    hosts[stopped].stop();
    assert!(!has(&hosts[stopped], IPV4));
    let last = served(&client, &hosts, IPV4, Some(stopped));

    let mut agent = client.command(SKIFF);
    agent.arg("agent").args(join).args(["--token", &hosts[0].read("token")]);
    agent.env("HTTPS_PROXY", "http://127.0.0.1:3128");
    let _agent = Running::start(&client, agent);
    shows(&["s8", "10.77.0.8"], || ask(&hosts[last], &["node", "list"]).unwrap_or_else(|text| text));
}

#[test]
fn an_ipv6_address_on_postgres_leaves_a_server_without_its_database_and_a_killed_one() {
    let scratch = Scratch::new("vip");
    let lab = Lab::new(scratch.path());
    let files = Certificates::new("postgres");
    let hba = "local all all scram-sha-256\nhost all all 10.77.0.0/24 scram-sha-256\n";
    std::fs::write(files.file("hba"), hba).unwrap();
    give(&files.file("hba"), "postgres");
    let (client, database) = (client(&lab), lab.host(9));
    let settings = ["listen_addresses=*", &files.setting("hba_file", "hba")];
    let postgres = database.inside(|| PostgresServer::start_with(Disk::Durable, &settings));
    let endpoint = format!(
        "--datastore-endpoint=postgres://postgres:postgres@10.77.0.9:{}/skiff?sslmode=disable",
        postgres.port
    );
    let mut hosts = two_servers(&lab, &[&endpoint, &flag(IPV6)]);
    // The subnet comes up after the servers, which listen on 0.0.0.0.
    shows(&["--control-plane-vip", "in no subnet"], || hosts[0].log());
    for (index, host) in hosts.iter().enumerate() {
        host.script(&format!("ip address add fd77::{}/64 dev eth0 nodad", index + 1));
    }

    let cut = served(&client, &hosts, IPV6, None);
    hosts[cut].machine.lose([&database.machine]).unwrap();
    let killed = served(&client, &hosts, IPV6, Some(cut));
    hosts[cut].machine.reach([&database.machine]).unwrap();
    hosts[killed].kill();
    served(&client, &hosts, IPV6, Some(killed));
}

#[test]
fn the_address_is_changed_one_server_at_a_time_on_an_external_etcd() {
    let scratch = Scratch::new("vip");
    let lab = Lab::new(scratch.path());
    let (client, _etcd) = (client(&lab), Etcd::start(&lab, &[9]));
    let (endpoint, new) = ("--datastore-endpoint=http://10.77.0.9:2379", "10.77.0.101");
    let mut hosts = two_servers(&lab, &[endpoint, &flag(IPV4)]);
    served(&client, &hosts, IPV4, None);
    hosts[0].stop();
    hosts[0].start(&[endpoint, &flag(new), "--bind-address=10.77.0.1"]);
    assert_eq!([new, IPV4].map(|ip| served(&client, &hosts, ip, None)), [0, 1]);
    hosts[1].stop();
    hosts[1].start(&[endpoint, &flag(new)]);
    hosts[1].ready();
    lab.plug(&hosts[0], false);
    served(&client, &hosts, new, Some(0));
    assert_eq!(holder(&hosts, IPV4), None);
}

#[test]
fn only_an_api_server_takes_the_address_and_only_once_it_is_free() {
    let scratch = Scratch::new("vip");
    let lab = Lab::new(scratch.path());
    let (client, mut hosts) = (client(&lab), [lab.host(1), lab.host(2)]);
    hosts[0].start(&[
        &flag(IPV4),
        "--disable-apiserver",
        "--disable-controller-manager",
        "--disable-scheduler",
    ]);
    hosts[0].ready();
    give_token(&hosts[0], &hosts[1..]);
    let configure = |host: &Host, verb: &str| host.script(&format!("ip address {verb} {IPV4}/32 dev eth0"));
    configure(&hosts[1], "add");
    configure(&client, "add");
    hosts[1].start(&[&flag(IPV4), "--disable-etcd", "--server", FIRST]);
    shows(&["already configured on eth0"], || hosts[1].log());
    shows(&["cannot hold --control-plane-vip"], || status(&hosts[1]));
    configure(&hosts[1], "delete");
    shows(&["another device answers"], || hosts[1].log());
    assert_eq!(holder(&hosts, IPV4), None);
    configure(&client, "delete");
    assert_eq!(served(&client, &hosts, IPV4, None), 1);

    // It is restored after a network manager removed it.
    configure(&hosts[1], "delete");
    served(&client, &hosts, IPV4, None);
    hosts[1].stop();
    assert_eq!(holder(&hosts, IPV4), None);

    // The lease of another epoch, as in a snapshot.
    let stored = hosts[0].etcdctl(&format!("get --print-value-only /skiff/vip/{IPV4}")).unwrap();
    let mut lease: serde_json::Value = serde_json::from_str(&stored).unwrap();
    lease["epoch"] = (lease["epoch"].as_u64().unwrap() - 1).into();
    hosts[0].etcdctl(&format!("put /skiff/vip/{IPV4} '{lease}'")).unwrap();
    configure(&client, "add");
    hosts[1].start(&[&flag(IPV4), "--disable-etcd", "--server", FIRST]);
    shows(&["another device answers"], || status(&hosts[1]));
    assert_eq!(holder(&hosts, IPV4), None);
    configure(&client, "delete");
    served(&client, &hosts, IPV4, None);
}

#[test]
#[ignore = "run by make soak"]
fn the_address_stays_and_moves_under_a_nospace_alarm_soak() {
    let scratch = Scratch::new("vip");
    let lab = Lab::new(scratch.path());
    let settings = format!("disable: traefik\ncontrol-plane-vip: {IPV4}");
    let quota = "--etcd-arg=quota-backend-bytes=8000000";
    let (client, mut hosts) = (client(&lab), cluster_with(&lab, 3, &settings, &[quota]));
    let first = served(&client, &hosts, IPV4, None);
    let has_lease = |host: &Host, expected: bool| {
        eventually("the lease", || {
            expect_eq(host.etcdctl(&format!("get /skiff/vip/{IPV4}"))?.contains("epoch"), expected)
        });
    };
    let filler = scratch.path().join("filler");
    hosts[0].script(&format!("head -c 1000000 /dev/urandom >{}", filler.display()));
    shows(&["space exceeded"], || {
        hosts[0].etcdctl(&format!("put filler <{}", filler.display())).unwrap_or_else(|error| error)
    });
    has_lease(&hosts[0], false);
    assert_eq!(served(&client, &hosts, IPV4, None), first);
    hosts[first].kill();
    served(&client, &hosts, IPV4, Some(first));

    (0..3).filter(|index| *index != first).for_each(|index| hosts[index].stop());
    hosts.iter_mut().for_each(|host| host.start(&[]));
    hosts.iter_mut().for_each(Host::ready);
    let last = served(&client, &hosts, IPV4, None);
    hosts[0].etcdctl("alarm disarm").unwrap();
    has_lease(&hosts[0], true);
    assert_eq!(served(&client, &hosts, IPV4, None), last);
}

#[test]
fn a_server_without_the_capabilities_does_not_start() {
    let scratch = Scratch::new("vip");
    let lab = Lab::new(scratch.path());
    let host = lab.host(1);
    for capability in ["net_admin", "net_raw"] {
        let mut command = host.command("timeout");
        command
            .args(["90", "setpriv"])
            .args(["bounding-set", "inh-caps"].map(|set| format!("--{set}=-{capability}")));
        let output = command.args([SKIFF, "server", &flag(IPV4)]).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(log.contains(&format!("lacks CAP_{}", capability.to_uppercase())), "{log}");
        assert!(output.status.code() == Some(1) && !host.server_dir().exists());
    }
}
