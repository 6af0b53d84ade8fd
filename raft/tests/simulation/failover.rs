//! How long a cluster is without a leader, by the simulated clock.

use crate::machine::Pause;
use crate::net::Millis;
use crate::run::until;
use crate::schedule::{Event, Fault, Schedule};
use crate::trace::Trace;
use crate::world::World;

/// The earliest end of a follower's own timer: the lease and the shortest wait, from a heartbeat ago.
const TIMER: Millis = 500 + 250 - 100;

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
        assert!(gone < TIMER && TIMER <= silent, "seed {seed}: {gone} ms and {silent} ms");
    }
}
