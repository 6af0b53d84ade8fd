//! Three servers that are written to, and lose one of them, or all.

use std::time::Duration;

use rustix::process::Signal;
use skiff_test_support::{Scratch, settings};

use super::faults::{cut_off, reconnect, slow_disk};
use super::hosts::{Host, Lab, eventually};
use super::traffic::Traffic;
use super::{FIRST, cluster};

/// Starts a server again, as its service manager would.
pub(crate) fn start(host: &mut Host) {
    let flags: &[&str] = if host.name == "s1" { &[] } else { &["--server", FIRST] };
    host.start(flags);
}

/// Waits until a server has all that the others have, in the process that it was.
fn heals(traffic: &Traffic, hosts: &mut [Host], index: usize, pid: u32) {
    eventually("it catches up", || {
        let revision = |index| Ok::<_, String>(traffic.status(index)?.header.map_or(0, |h| h.revision));
        let others = revision((index + 1) % hosts.len())?;
        match revision(index)? {
            own if own >= others => Ok(()),
            own => Err(format!("at {own}, the others at {others}")),
        }
    });
    assert_eq!(hosts[index].pid(), pid, "the same process");
}

/// Whom it happens to.
#[derive(Debug, Clone, Copy)]
enum Who {
    TheLeader,
    AFollower,
}

impl Who {
    const BOTH: [Who; 2] = [Who::TheLeader, Who::AFollower];

    fn find(self, traffic: &Traffic) -> usize {
        match self {
            Who::TheLeader => traffic.leader(),
            Who::AFollower => (traffic.leader() + 1) % 3,
        }
    }
}

#[test]
fn writes_go_on_while_any_server_is_dead_or_cut_off() {
    let scratch = Scratch::new("drills");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    let traffic = Traffic::start(&lab, &hosts);
    traffic.goes_on("nothing is wrong");
    for who in Who::BOTH {
        let index = who.find(&traffic);
        hosts[index].kill();
        traffic.goes_on(&format!("{who:?} is dead"));
        start(&mut hosts[index]);
        hosts[index].ready();
        traffic.goes_on(&format!("{who:?} is back"));
    }
    for who in Who::BOTH {
        let index = who.find(&traffic);
        let pid = hosts[index].pid();
        cut_off(&hosts, index);
        traffic.goes_on(&format!("{who:?} hears nobody but clients"));
        reconnect(&hosts, index);
        heals(&traffic, &mut hosts, index, pid);
    }
    for who in Who::BOTH {
        let index = who.find(&traffic);
        let pid = hosts[index].pid();
        lab.plug(&hosts[index], false);
        traffic.goes_on(&format!("{who:?} is unplugged"));
        lab.plug(&hosts[index], true);
        heals(&traffic, &mut hosts, index, pid);
    }
    traffic.end();
}

#[test]
fn writes_go_on_while_a_disk_is_slow() {
    let scratch = Scratch::new("drills");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    let traffic = Traffic::start(&lab, &hosts);
    for who in Who::BOTH {
        let index = who.find(&traffic);
        let pid = hosts[index].pid();
        let Some(slow) = slow_disk(&mut hosts[index], 4) else { return };
        for _ in 0..5 {
            traffic.goes_on(&format!("the disk of {who:?} is slow"));
        }
        drop(slow);
        heals(&traffic, &mut hosts, index, pid);
    }
    traffic.end();
}

/// K3s gives its leader five seconds.
#[test]
fn a_leader_that_pauses_for_three_seconds_stays() {
    let scratch = Scratch::new("drills");
    let lab = Lab::new(scratch.path());
    let hosts = cluster(&lab, 3);
    let traffic = Traffic::start(&lab, &hosts);
    traffic.goes_on("nothing is wrong");
    let leader = traffic.leader();
    let term = || traffic.status(leader).expect("a status").raft_term;
    let before = term();
    hosts[leader].signal(Signal::STOP);
    std::thread::sleep(Duration::from_secs(3));
    hosts[leader].signal(Signal::CONT);
    traffic.goes_on("the leader is awake again");
    assert_eq!(term(), before);
    traffic.end();
}

#[test]
fn after_a_power_cut_any_order_does() {
    let scratch = Scratch::new("drills");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    let traffic = Traffic::start(&lab, &hosts);
    let orders = [[2, 1, 0], [0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1]];
    for order in
        orders.into_iter().take(settings::number("SKIFF_START_ORDERS", settings::scaled(2, orders.len())))
    {
        traffic.goes_on(&format!("all run, before {order:?}"));
        hosts.iter_mut().for_each(Host::kill);
        let [first, second, third] = order;
        start(&mut hosts[first]);
        eventually("the first waits for another", || match hosts[first].log() {
            log if log.contains("starting a member") => Ok(()),
            log => Err(log),
        });
        start(&mut hosts[second]);
        hosts[first].ready();
        hosts[second].ready();
        start(&mut hosts[third]);
        hosts[third].ready();
    }
    traffic.goes_on("all run again");
    traffic.end();
}

#[test]
fn a_server_with_a_full_disk_waits_for_room() {
    let scratch = Scratch::new("drills");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 3);
    // The second server's store moves to a small disk of its own.
    hosts[1].stop();
    let disk = hosts[1].server_dir().join("db").display().to_string();
    hosts[1].script(&format!(
        "mv {disk} {disk}.old; mkdir -m 700 {disk}; mount -t tmpfs -o size=400m,mode=700 tmpfs {disk}
        cp -a {disk}.old/. {disk}/; rm -r {disk}.old"
    ));
    start(&mut hosts[1]);
    hosts[1].ready();
    let traffic = Traffic::start(&lab, &hosts);
    traffic.goes_on("there is room");
    let pid = hosts[1].pid();
    hosts[1].script(&format!("dd if=/dev/zero of={disk}/filler bs=64k 2>/dev/null || true"));
    for _ in 0..5 {
        traffic.goes_on("a disk is full");
    }
    hosts[1].script(&format!("rm {disk}/filler"));
    heals(&traffic, &mut hosts, 1, pid);
    traffic.goes_on("there is room again");
    traffic.end();
}
