//! Slow disks, slow links and pauses as lasting conditions. With the default timers, etcd elects a leader under each
//! and keeps it.

use skiff_store::Store;

use crate::machine::Pause;
use crate::net::Millis;
use crate::run::{listen_to_panics, step, until};
use crate::schedule::{Event, Fault, Schedule};
use crate::trace::Trace;
use crate::world::World;

/// How long a cluster is watched.
const WATCHED: Millis = 12_000;
/// Longer than any test.
const LASTING: Millis = 1_000_000;
/// The time from one pause to the next.
const PAUSE_PERIOD: Millis = 3_000;

fn leader(world: &World) -> Option<usize> {
    world.machines.iter().position(|machine| machine.node().is_some_and(|node| node.leads()))
}

fn term(world: &World) -> u64 {
    world.machines.iter().filter_map(|machine| Some(machine.node()?.status().raft_term)).max().unwrap()
}

/// Three members that have elected a leader under these conditions.
fn cluster(seed: u64, conditions: &[Fault]) -> World {
    listen_to_panics();
    let schedule = Schedule { machines: 3, first: 3, events: Vec::new() };
    let mut world = World::new(seed, &schedule, None, Trace::default());
    for fault in conditions {
        world.strike(&Event { at: 0, span: LASTING, fault: fault.clone() });
    }
    let has_version = |world: &mut World| {
        world.machines.iter().all(|m| m.node().is_some_and(|node| !node.status().cluster_version.is_empty()))
    };
    until(&mut world, "the first write", has_version).unwrap();
    world
}

/// Lets clients work, and fails at an election. `disturb` is called at each millisecond.
fn assert_no_election(world: &mut World, what: &str, mut disturb: impl FnMut(&mut World)) {
    let (before, revision, end) = (term(world), world.oracle.head(), world.now + WATCHED);
    while world.now < end {
        disturb(world);
        world.speak();
        step(world).unwrap();
    }
    assert_eq!(term(world), before, "{what}: a needless election");
    assert!(world.oracle.head() > revision, "{what}: no write went through");
}

fn assert_stable(conditions: &[Fault]) {
    for seed in 0..2 {
        let what = format!("seed {seed} with {conditions:?}");
        let mut world = cluster(seed, conditions);
        let first = leader(&world).unwrap();
        assert_no_election(&mut world, &what, |world| {
            assert!(world.machines[first].node().unwrap().leads(), "{what}: no leader at {} ms", world.now);
        });
        // A leader that falls silent is still replaced.
        world.strike(&Event { at: world.now, span: LASTING, fault: Fault::Pause(first, Pause::Process) });
        let replaced = |world: &mut World| {
            world.machines.iter().any(|m| m.index != first && m.node().is_some_and(|node| node.leads()))
        };
        until(&mut world, &format!("another leader, {what}"), replaced).unwrap();
    }
}

fn slow_syncs(millis: Millis) -> [Fault; 3] {
    [0, 1, 2].map(|machine| Fault::SlowSync(machine, millis))
}

#[test]
fn slow_disks_cause_no_election() {
    assert_stable(&slow_syncs(250));
    assert_stable(&slow_syncs(900));
}

#[test]
fn slow_links_cause_no_election() {
    assert_stable(&[Fault::Latency(50)]);
    assert_stable(&[Fault::Latency(350)]);
}

#[test]
fn slow_disks_behind_slow_links_cause_no_election() {
    assert_stable(&[&slow_syncs(400)[..], &[Fault::Latency(100)]].concat());
}

/// Pauses some of the machines, counted from the leader, again and again.
fn assert_pauses_are_borne(places: &[usize], span: Millis) {
    for seed in 0..2 {
        let mut world = cluster(seed, &[]);
        let (first, begun) = (leader(&world).unwrap(), world.now);
        assert_no_election(&mut world, &format!("seed {seed}, {places:?} for {span} ms"), |world| {
            if (world.now - begun) % PAUSE_PERIOD == 100 {
                for place in places {
                    let fault = Fault::Pause((first + place) % 3, Pause::Process);
                    world.strike(&Event { at: world.now, span, fault });
                }
            }
        });
    }
}

#[test]
fn a_leader_that_pauses_for_less_than_the_election_timeout_stays() {
    assert_pauses_are_borne(&[0], 850);
}

#[test]
fn paused_followers_depose_nobody() {
    assert_pauses_are_borne(&[1], 2_500);
    assert_pauses_are_borne(&[1, 2], 1_500);
}

#[test]
fn a_pause_of_all_members_causes_no_election() {
    assert_pauses_are_borne(&[0, 1, 2], 2_500);
}

#[test]
fn a_member_that_stops_while_its_vote_is_synced_ends_in_order() {
    let mut world = cluster(0, &[]);
    let first = leader(&world).unwrap();
    let (next, slow) = ((first + 1) % 3, (first + 2) % 3);
    // The disk stands still for longer than a stop waits for Raft.
    world.strike(&Event { at: world.now, span: 8_000, fault: Fault::SlowSync(slow, LASTING) });
    world.strike(&Event { at: world.now, span: 0, fault: Fault::Transfer(next) });
    until(&mut world, "the transfer", |world| leader(world) == Some(next)).unwrap();
    world.machines[slow].stop();
    let end = world.now + 10_000;
    // Peers go on calling it; a panic fails the step.
    until(&mut world, "the stop", |world| world.now > end && world.machines[slow].has_stopped()).unwrap();
}
