//! Invariants under any order of events: no request or seat is lost, and no level exceeds its limit.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;

use super::priority_level::{Limits, Refusal};
use super::seats::{Seats, Ticket};

const LEVELS: [&str; 4] = ["catch-all", "exempt", "high", "low"];

#[derive(Debug, Clone)]
enum Op {
    /// A request of a flow, in a level.
    Enter(usize, u64),
    /// A request finishes or is cancelled.
    Leave(usize),
    /// The limits change; levels may be removed.
    Configure(Vec<(usize, Limits)>),
}

fn limits(level: usize) -> impl Strategy<Value = (usize, Limits)> {
    (0..6usize, 0..6usize, 0..6usize, 1..5u32, 0..3usize).prop_map(
        move |(nominal, lent, more, queues, length)| {
            let exempt = LEVELS[level] == "exempt";
            let (lendable, most) = (lent.min(nominal), nominal + more);
            (level, Limits { exempt, nominal, lendable, most, queues, hand: 2, length })
        },
    )
}

fn op() -> impl Strategy<Value = Op> {
    let all = (limits(0), limits(1), limits(2), limits(3), 2..=4usize);
    prop_oneof![
        8 => (0..LEVELS.len(), 0..50u64).prop_map(|(level, flow)| Op::Enter(level, flow)),
        6 => any::<usize>().prop_map(Op::Leave),
        1 => all.prop_map(|(a, b, c, d, count)| Op::Configure([a, b, c, d][..count].to_vec())),
    ]
}

/// Requests, as their clients see them.
struct World {
    seats: Seats<usize>,
    places: Vec<(usize, Ticket)>,
    waiting: BTreeSet<usize>,
    made: usize,
    /// Limits were lowered: usage may exceed them until enough requests finish.
    is_settling: bool,
}

impl World {
    fn new(levels: &[(usize, Limits)]) -> World {
        let (seats, waiting) = (Seats::new(), BTreeSet::new());
        let mut world = World { seats, places: Vec::new(), waiting, made: 0, is_settling: false };
        world.configure(levels);
        world
    }

    fn configure(&mut self, levels: &[(usize, Limits)]) {
        let levels: Vec<(Arc<str>, Limits)> =
            levels.iter().map(|(level, limits)| (LEVELS[*level].into(), *limits)).collect();
        let called = self.seats.configure(&levels);
        self.called(called);
    }

    fn called(&mut self, called: Vec<usize>) {
        for request in called {
            assert!(self.waiting.remove(&request), "who is called waits, and is called once");
        }
    }

    fn enter(&mut self, level: &str, flow: u64) -> Result<bool, Refusal> {
        let request = self.made;
        self.made += 1;
        let ticket = self.seats.enter(&level.into(), flow, || request)?;
        let waits = ticket.waits;
        if waits {
            self.waiting.insert(request);
        }
        self.places.push((request, ticket));
        Ok(waits)
    }

    fn leave(&mut self, index: usize) {
        let (request, ticket) = self.places.remove(index);
        self.waiting.remove(&request);
        let called = self.seats.leave(&ticket, false);
        self.called(called);
    }

    fn apply(&mut self, op: Op) {
        match op {
            Op::Enter(level, flow) => {
                let entered = self.enter(LEVELS[level], flow);
                assert!(LEVELS[level] != "exempt" || entered == Ok(false), "exempt is exempt");
            }
            Op::Leave(_) if self.places.is_empty() => {}
            Op::Leave(index) => self.leave(index % self.places.len()),
            Op::Configure(levels) => {
                self.configure(&levels);
                self.is_settling = true;
            }
        }
        self.check();
    }

    fn check(&self) {
        let levels = || self.seats.levels.values();
        let (working, waiting) =
            levels().fold((0, 0), |(a, b), level| (a + level.working, b + level.waiting));
        assert_eq!((working, waiting), (self.places.len() - self.waiting.len(), self.waiting.len()));
        let spare = self.seats.spare();
        for level in levels() {
            assert!(
                level.waiting == 0 || !level.has_seat(spare),
                "nobody waits while there is a seat for him"
            );
            let queues = level.queues.values();
            let sums = queues.fold((0, 0), |(a, b), queue| (a + queue.working, b + queue.waiting.len()));
            assert_eq!(sums, (level.working, level.waiting));
            if !self.is_settling {
                let limits = &level.limits;
                assert!(limits.exempt || level.working <= limits.most);
                assert!(level.queues.values().all(|queue| queue.waiting.len() <= limits.length));
            }
        }
        // Exempt requests may take seats that others were about to borrow: only they exceed the total.
        let is_exempt = |exempt: bool| levels().filter(move |level| level.limits.exempt == exempt);
        if !self.is_settling && is_exempt(true).all(|level| level.taken() == 0) {
            let own: usize = levels().map(|level| level.limits.nominal).sum();
            assert!(is_exempt(false).map(|level| level.working).sum::<usize>() <= own);
        }
    }
}

/// One level with so many seats, where hardly two flows share a queue.
fn plain(seats: usize, length: usize) -> World {
    let queues = 10_000_000;
    let limits = Limits { exempt: false, nominal: seats, lendable: 0, most: seats, queues, hand: 1, length };
    World::new(&[(0, limits)])
}

proptest! {
    #[test]
    fn nobody_and_no_seat_is_lost(
        first in (limits(0), limits(1), limits(2), limits(3)), ops in prop::collection::vec(op(), 1..200),
    ) {
        let mut world = World::new(&[first.0, first.1, first.2, first.3]);
        for op in ops {
            world.apply(op);
        }
        while !world.places.is_empty() {
            world.apply(Op::Leave(0));
        }
        prop_assert!(world.seats.levels.values().all(|level| level.is_idle() && level.queues.is_empty()));
    }

    #[test]
    fn a_flood_passes_nobody_more_than_once(
        seats in 1..5usize,
        floods in 1..5u64,
        each in 1..20usize,
        ends in prop::collection::vec(any::<usize>(), 5),
    ) {
        let mut world = plain(seats, 20);
        for request in 0..floods * each as u64 {
            let _ = world.enter("catch-all", request % floods);
        }
        let newcomer = world.made;
        if world.enter("catch-all", 1000) == Ok(true) {
            for end in ends.iter().take(floods as usize + 1) {
                let is_working = |at: &usize| !world.waiting.contains(&world.places[*at].0);
                let working: Vec<usize> = (0..world.places.len()).filter(is_working).collect();
                world.leave(working[end % working.len()]);
            }
        }
        prop_assert!(!world.waiting.contains(&newcomer), "each flood had its turn, and not two of them");
    }

    #[test]
    fn flows_that_all_want_more_have_as_much(seats in 1..12usize, flows in 2..5u64) {
        let mut world = plain(seats, 100);
        for request in 0..flows * 50 {
            // The first one takes all seats before the others arrive.
            prop_assert!(world.enter("catch-all", request / 50).is_ok());
        }
        for _ in 0..seats {
            world.leave(0);
        }
        let queues = world.seats.levels["catch-all"].queues.values();
        let working: Vec<usize> = queues.map(|queue| queue.working).collect();
        let (least, most) = (working.iter().min().unwrap(), working.iter().max().unwrap());
        prop_assert!(most - least <= 1, "{least} and {most} of {seats}");
    }
}

#[test]
fn seats_are_lent_and_come_back() {
    let limits = |nominal, lendable, most| Limits {
        nominal,
        lendable,
        most,
        queues: 1,
        hand: 1,
        length: 9,
        ..Limits::default()
    };
    let mut world = World::new(&[(0, limits(0, 0, 0)), (2, limits(4, 3, 4)), (3, limits(1, 0, 9))]);
    let mut enter = |level| world.enter(level, 0).map(|waits| if waits { "waits" } else { "works" });
    assert_eq!([(); 5].map(|()| enter("low")), ["works", "works", "works", "works", "waits"].map(Ok));
    // Non-lendable seats are available at once; lent ones when a request ends.
    assert_eq!([(); 2].map(|()| enter("high")), ["works", "waits"].map(Ok));
    assert_eq!(enter("catch-all"), Ok("waits"), "nothing is its own, and it must not borrow");
    world.leave(0);
    assert_eq!(world.waiting, BTreeSet::from([4, 7]), "the owner comes first");
}
