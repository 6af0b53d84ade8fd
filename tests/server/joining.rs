//! How servers come and go: learners that hang, addresses that change, leaders that stop,
//! and what the service manager hears.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use skiff_test_support::Scratch;

use super::hosts::{Host, Lab, eventually};
use super::traffic::Traffic;
use super::{FIRST, cluster, give_token};

/// Gives a host another address, as a new lease of its network's would.
fn readdress(host: &Host, number: u8) {
    host.script(&format!(
        "ip address flush dev eth0; ip address add 10.77.0.{number}/24 dev eth0
        ip route replace default via 10.77.0.254"
    ));
}

/// Waits until a server sees these members, each a voter that has started, at these peer URLs.
fn members_at(host: &Host, addresses: &[&str]) {
    eventually("everybody is found where he is", || {
        let listed = host.etcdctl("member list")?;
        let good = |address: &&str| {
            let url = format!(", https://{address}:2380, https://{address}:2379, false");
            listed.lines().any(|line| line.ends_with(&url) && line.contains(", started, "))
        };
        match listed.lines().count() == addresses.len() && addresses.iter().all(good) {
            true => Ok(()),
            false => Err(listed),
        }
    });
}

#[test]
fn a_learner_that_hangs_is_removed_so_that_others_can_join() {
    let scratch = Scratch::new("joining");
    let lab = Lab::new(scratch.path());
    let mut hosts: Vec<Host> = (1..=3).map(|number| lab.host(number)).collect();
    hosts[0].configure("etcd-learner-timeout: 10s");
    hosts[0].start(&[]);
    hosts[0].ready();
    give_token(&hosts[0], &hosts[1..]);
    // It can ask to join, but nobody gets an answer from its store.
    hosts[1].script("ip rule add priority 10 ipproto tcp sport 2380 blackhole");
    hosts[1].start(&["--server", FIRST]);
    eventually("it is a learner", || match hosts[0].members()? {
        members if members.iter().any(|member| member.ends_with("learner")) => Ok(()),
        members => Err(format!("{members:?}")),
    });
    hosts[2].start(&["--server", FIRST]);
    hosts[2].ready();
    assert!(hosts[0].log().contains("made no progress and was removed"), "{}", hosts[0].log());
    // What kept it away is gone: it joins after all.
    hosts[1].script("ip rule del priority 10");
    hosts[1].ready();
    members_at(&hosts[0], &["10.77.0.1", "10.77.0.2", "10.77.0.3"]);
}

#[test]
fn servers_whose_addresses_change_are_found_again() {
    let scratch = Scratch::new("joining");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    hosts[0].etcdctl("put before moving").expect("a write");
    hosts[2].stop();
    readdress(&hosts[2], 13);
    hosts[2].start(&["--server", FIRST]);
    hosts[2].ready();
    members_at(&hosts[0], &["10.77.0.1", "10.77.0.2", "10.77.0.13"]);
    assert!(hosts[2].etcdctl("endpoint health").is_ok(), "its certificates are for the new address");

    // Two at a time, the one among them that the others once joined. The one that stays has the newest log, so
    // only it can be elected, and it knows neither address.
    let listed = hosts[2].etcdctl("member list").expect("the members");
    let stays =
        listed.lines().find(|line| line.contains("10.77.0.13")).and_then(|line| line.split(',').next());
    let hand_over = format!("move-leader {}", stays.expect("it is listed"));
    eventually("the third leads", || {
        hosts[0]
            .etcdctl(&hand_over)
            .or_else(|_| hosts[1].etcdctl(&hand_over))
            .or_else(|_| hosts[2].etcdctl(&hand_over))
            .map(drop)
    });
    for (index, number) in [(0, 11), (1, 12)] {
        hosts[index].kill();
        readdress(&hosts[index], number);
    }
    assert!(hosts[2].etcdctl("--command-timeout=2s put without majority").is_err());
    hosts[0].start(&[]);
    hosts[1].start(&["--server", FIRST]);
    for host in &mut hosts {
        host.ready();
        members_at(host, &["10.77.0.11", "10.77.0.12", "10.77.0.13"]);
        assert_eq!(host.etcdctl("get before --print-value-only").as_deref(), Ok("moving\n"));
    }

    // All at once.
    for (host, number) in hosts.iter_mut().zip(21..) {
        host.kill();
        readdress(host, number);
    }
    hosts[0].start(&[]);
    hosts[1..].iter_mut().for_each(|host| host.start(&["--server", "https://10.77.0.21:6443"]));
    hosts.iter_mut().for_each(Host::ready);
    members_at(&hosts[0], &["10.77.0.21", "10.77.0.22", "10.77.0.23"]);
}

#[test]
fn a_leader_that_stops_hands_over_first() {
    let scratch = Scratch::new("joining");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    let traffic = Traffic::start(&lab, &hosts);
    let leader = traffic.leader();
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    traffic.only(&others);
    traffic.goes_on("only the others are asked");
    let before = traffic.status(others[0]).expect("a status");
    let unknown = traffic.unknown();
    hosts[leader].stop();
    let after = traffic.status(others[0]).expect("a status");
    // Whoever is elected because nobody leads needs a time without a leader, in which
    // writes fail; who is handed the lead does not.
    assert!(after.leader != 0 && after.leader != before.leader, "{after:?}");
    assert_eq!(after.raft_term, before.raft_term + 1, "one election, won by who was to win it");
    assert!(!hosts[leader].log().contains("failed to transfer leadership"), "{}", hosts[leader].log());
    traffic.goes_on("another one leads");
    assert_eq!(traffic.unknown(), unknown, "no write was left in doubt");
    let flags: &[&str] = if leader == 0 { &[] } else { &["--server", FIRST] };
    hosts[leader].start(flags);
    hosts[leader].ready();
    traffic.end();
}

#[test]
fn the_service_manager_hears_when_a_server_is_ready_and_when_it_stops() {
    let scratch = Scratch::new("joining");
    let lab = Lab::new(scratch.path());
    let mut hosts = [lab.host(1), lab.host(2), lab.host(3)];
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    manager.set_read_timeout(Some(Duration::from_secs(90))).expect("a socket");
    let hear = || {
        let mut buffer = [0; 256];
        let length = manager.recv(&mut buffer).expect("a word of the server");
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    };
    hosts[0].start(&[]);
    hosts[0].ready();
    give_token(&hosts[0], &hosts[1..]);
    hosts[1].set("NOTIFY_SOCKET", path.display().to_string());
    hosts[1].start(&["--server", FIRST]);
    assert_eq!(hear(), "READY=1");
    assert!(hosts[1].readyz().ends_with("200"), "{}", hosts[1].readyz());
    assert_eq!(hosts[1].members().expect("members"), ["s1 started", "s2 started"], "it has its vote");

    // Without a majority it is up, but not ready.
    hosts[0].kill();
    hosts[1].kill();
    hosts[1].start(&["--server", FIRST]);
    eventually("it waits", || match hosts[1].log().contains("starting a member") {
        true => Ok(()),
        false => Err(hosts[1].log()),
    });
    manager.set_nonblocking(true).expect("a socket");
    assert!(manager.recv(&mut [0; 16]).is_err(), "not ready yet");
    manager.set_nonblocking(false).expect("a socket");
    hosts[0].start(&[]);
    assert_eq!(hear(), "READY=1");
    hosts[1].stop();
    assert_eq!(hear(), "STOPPING=1");
}
