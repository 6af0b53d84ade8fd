//! Servers that keep the data, and servers that use it.

use skiff_test_support::Scratch;

use super::hosts::{Host, Lab, eventually};
use super::{FIRST, cluster_with, give_token};

const STORE: [&str; 3] = ["--disable-apiserver", "--disable-controller-manager", "--disable-scheduler"];
const JOIN: [&str; 3] = ["--disable-etcd", "--server", FIRST];

/// Where a server sends nodes.
fn api_servers(host: &Host) -> String {
    let token = host.read("token");
    let password = token.rsplit(':').next().expect("a password");
    host.curl(&format!("-u node:{password} https://127.0.0.1:6443/v1-skiff/apiservers"))
}

/// Waits until a host knows exactly these members of the store.
fn follows(host: &Host, numbers: &[u8]) {
    let urls: Vec<String> = numbers.iter().map(|number| format!("https://10.77.0.{number}:2379")).collect();
    eventually("the list of members is up to date", || match host.read("etcd-endpoints") {
        text if text.lines().eq(urls.iter().map(String::as_str)) => Ok(()),
        text => Err(text),
    });
}

#[test]
fn servers_without_a_store_use_that_of_the_others() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut stores = cluster_with(&lab, 3, "", &STORE);
    let mut apis = [lab.host(4), lab.host(5)];
    give_token(&stores[0], &apis);
    assert!(api_servers(&stores[0]).contains("10.77.0.1:6443"), "nodes must find somebody");
    for host in &mut apis {
        host.start(&JOIN);
    }
    for host in &mut apis {
        host.ready();
        follows(host, &[1, 2, 3]);
        assert!(!host.server_dir().join("db/etcd/member").exists(), "it has a store");
        assert_eq!(host.read("tls/server-ca.key"), stores[0].read("tls/server-ca.key"));
        // What it was given to reach the store works, as a client of it.
        assert_eq!(host.members().expect("members"), ["s1 started", "s2 started", "s3 started"]);
    }
    for host in stores.iter().chain(&apis) {
        assert_eq!(api_servers(host), r#"["10.77.0.4:6443","10.77.0.5:6443"]"#);
    }

    // A new member joins through a server that has no store; an old one goes for good.
    let mut fourth = lab.host(6);
    give_token(&apis[0], std::slice::from_ref(&fourth));
    fourth.start(&[&STORE[..], &["--server", "https://10.77.0.4:6443"]].concat());
    fourth.ready();
    for host in &apis {
        follows(host, &[1, 2, 3, 6]);
    }
    let listed = fourth.etcdctl("member list").expect("members");
    let line = listed.lines().find(|line| line.contains("s1-")).expect("the first");
    let id = line.split(',').next().expect("its id");
    fourth.etcdctl(&format!("member remove {id}")).expect("it is removed");
    stores[0].ended();
    for host in &apis {
        follows(host, &[2, 3, 6]);
    }

    // The server they joined is gone: a start needs the members alone, and not all of them.
    apis[0].stop();
    stores[1].kill();
    apis[0].start(&JOIN);
    apis[0].ready();
    assert!(api_servers(&apis[0]).contains("10.77.0.5:6443"));

    // Without a majority they wait, and go on.
    stores[2].kill();
    for host in &apis {
        eventually("it is not ready without the store", || match host.readyz() {
            text if text.ends_with("500") => Ok(()),
            text => Err(text),
        });
    }
    stores[2].start(&[&STORE[..], &["--server", FIRST]].concat());
    for host in &apis {
        eventually("it goes on", || match host.readyz() {
            text if text.contains("200") => Ok(()),
            text => Err(text),
        });
    }
}

#[test]
fn who_cannot_be_without_a_store_is_told_why() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut first = lab.host(1);
    first.start(&[]);
    first.ready();
    let mut host = lab.host(2);
    give_token(&first, std::slice::from_ref(&host));
    let refused = |host: &mut Host, flags: &[&str], part: &str| {
        host.start(flags);
        let (code, log) = host.ended();
        assert!(code == Some(1) && log.contains(part), "{flags:?}: no {part:?} in\n{log}");
    };
    let named = [&JOIN[..], &["--node-name=s1"]].concat();
    refused(&mut host, &named, "the name s1 is in use by another server");
    refused(&mut host, &[&JOIN[..], &["--cluster-domain=other"]].concat(), "--cluster-domain");
    assert!(!host.server_dir().join("tls").exists(), "a refused server left files");
    host.start(&JOIN);
    host.ready();
    // Its name is its own from now on.
    let mut other = lab.host(3);
    give_token(&first, std::slice::from_ref(&other));
    refused(&mut other, &[&JOIN[..], &["--node-name=s2"]].concat(), "skiff node delete s2");
    refused(&mut other, &["--server", FIRST, "--node-name=s2"], "skiff node delete s2");
    host.stop();
    refused(&mut host, &[], "this server previously ran with --disable-etcd");
    first.stop();
    refused(&mut first, &[&JOIN[..], &["--token=x"]].concat(), "this server is still an etcd member");
}
