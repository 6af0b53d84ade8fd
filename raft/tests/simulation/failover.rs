//! How long a cluster is without a leader, by the simulated clock.

use crate::machine::Pause;
use crate::net::Millis;
use crate::run::until;
use crate::schedule::{Event, Fault, Schedule};
use crate::trace::Trace;
use crate::world::World;

/// The earliest end of a follower's election timer, from a heartbeat ago.
const TIMER: Millis = 1000 - 100;
/// Its latest end, and a round of pre-votes that came too early.
const LATEST: Millis = 2000 + 500;
/// Three missed heartbeats, and a turn for each of two voters.
const FAST: Millis = 300 + 200;

/// From a fault of the leader of three until another one leads.
fn vacancy(seed: u64, fault: fn(usize) -> Fault) -> Millis {
    let schedule = Schedule { machines: 3, first: 3, events: Vec::new() };
    let mut world = World::new(seed, &schedule, None, Trace::default());
    let leader = |world: &World, but| {
        (0..3).find(|at| Some(*at) != but && world.machines[*at].node().is_some_and(|node| node.leads()))
    };
    until(&mut world, "peace", |world| world.now >= 5_000 && world.agrees()).unwrap();
    let (old, at) = (leader(&world, None), world.now);
    world.strike(&Event { at, span: 10_000, fault: fault(old.unwrap()) });
    until(&mut world, "another leader", |world| leader(world, old).is_some()).unwrap();
    world.now - at
}

#[test]
fn a_leader_that_is_gone_is_not_waited_for_as_a_silent_one_is() {
    for seed in 0..5 {
        let gone = vacancy(seed, Fault::Kill);
        let silent = vacancy(seed, |machine| Fault::Pause(machine, Pause::Process));
        assert!(gone < FAST && (TIMER..LATEST).contains(&silent), "seed {seed}: {gone} ms and {silent} ms");
    }
}

#[test]
fn a_leader_that_cannot_be_reached_is_not_taken_for_gone() {
    let isolate = |leader| Fault::Cut((0..3).flat_map(|other| [(leader, other), (other, leader)]).collect());
    for seed in 0..3 {
        let unreachable = vacancy(seed, isolate);
        assert!((TIMER..LATEST).contains(&unreachable), "seed {seed}: {unreachable} ms");
    }
}

#[test]
fn a_transfer_to_a_member_that_just_fell_silent_goes_to_the_other_one() {
    let schedule = Schedule { machines: 3, first: 3, events: Vec::new() };
    let mut world = World::new(0, &schedule, None, Trace::default());
    let leads = |world: &World, at: usize| world.machines[at].node().is_some_and(|node| node.leads());
    until(&mut world, "peace", |world| world.now >= 3_000 && world.agrees()).unwrap();
    let (old, at) = ((0..3).find(|at| leads(&world, *at)).unwrap(), world.now);
    let (silent, other) = ((old + 1) % 3, (old + 2) % 3);
    for fault in [Fault::Pause(silent, Pause::Process), Fault::Transfer(silent)] {
        world.strike(&Event { at, span: 10_000, fault });
    }
    until(&mut world, "another leader", |world| leads(world, other)).unwrap();
    assert!(world.now - at < 1000 + FAST, "{} ms", world.now - at);
}
