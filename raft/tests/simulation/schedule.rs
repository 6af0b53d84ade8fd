//! What goes wrong, and when: made from a seed before the run, so that a run can
//! be repeated with a part of it.

use std::collections::BTreeSet;
use std::fmt;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use skiff_store::failpoint::Point;

use crate::machine::Pause;
use crate::net::{Millis, Noise};

/// How long faults come, in milliseconds.
pub(crate) const TROUBLE: Millis = 40_000;

/// Something that goes wrong for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Nothing goes from the first to the second machine of each pair.
    Cut(Vec<(usize, usize)>),
    Noise(Noise),
    /// Every message takes so much longer.
    Latency(Millis),
    /// The power goes, where told so only after that many more changes of the disk.
    PowerCut(usize, Option<u32>),
    /// The power goes in the middle of something, after so many times that it does not.
    PowerCutAt(usize, Point, u32),
    Kill(usize),
    Restart(usize),
    Pause(usize, Pause),
    /// The clock on the wall jumps by this many milliseconds.
    WrongTime(usize, i64),
    /// The clock runs too fast by this many parts in a thousand.
    Haste(usize, i64),
    SlowDisk(usize, u32),
    /// The log is synced once in so many milliseconds.
    SlowSync(usize, Millis),
    /// So many syncs and writes fail.
    BadDisk(usize, u32, u32),
    FullDisk(usize),
    /// A machine becomes a member, as a learner or a voter.
    Add(usize, bool),
    Promote(usize),
    Remove(usize),
    /// The leader hands over to this one.
    Transfer(usize),
}

/// A fault with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) at: Millis,
    pub(crate) span: Millis,
    pub(crate) fault: Fault,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms, for {} ms: {:?}", self.at, self.span, self.fault)
    }
}

/// How many machines there are, how many of them begin, and what happens to them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Schedule {
    pub(crate) machines: usize,
    pub(crate) first: usize,
    pub(crate) events: Vec<Event>,
}

impl Schedule {
    /// The schedule of a seed.
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed ^ 0x5ced);
        let first = [1, 3, 3, 3, 5][random.random_range(0..5)];
        let machines = first.max(3) + random.random_range(0..=1);
        // Each seed has its own character: a few kinds of faults, not all.
        let mut kinds: Vec<u32> = (0..KINDS).collect();
        kinds.shuffle(&mut random);
        kinds.truncate(random.random_range(2..=7));
        let count = random.random_range(3..=16);
        let mut events: Vec<Event> = (0..count)
            .map(|_| {
                let kind = kinds[random.random_range(0..kinds.len())];
                let at = random.random_range(2_000..TROUBLE - 5_000);
                let span = random.random_range(200..8_000);
                Event { at, span, fault: fault(kind, machines, &mut random) }
            })
            .collect();
        // Some clusters are slow all along.
        let lasting = |fault| Event { at: 0, span: TROUBLE, fault };
        match random.random_range(0..6) {
            0 => events.push(lasting(Fault::Latency(random.random_range(20..100)))),
            1 => events
                .extend((0..machines).map(|at| lasting(Fault::SlowSync(at, random.random_range(20..250))))),
            _ => {}
        }
        events.sort_by_key(|event| event.at);
        Self { machines, first, events }
    }

    /// With those events alone.
    pub(crate) fn only(&self, kept: &BTreeSet<usize>) -> Self {
        let events = self.events.iter().enumerate().filter(|(i, _)| kept.contains(i));
        Self { events: events.map(|(_, event)| event.clone()).collect(), ..self.clone() }
    }
}

const KINDS: u32 = 19;

fn fault(kind: u32, machines: usize, random: &mut SmallRng) -> Fault {
    let one = random.random_range(0..machines);
    match kind {
        0 => Fault::Cut(split(machines, random)),
        1 => Fault::Cut(bridge(machines, one)),
        2 => Fault::Cut(isolate(machines, one)),
        3 => Fault::Cut(one_way(machines, one, random)),
        4 => Fault::Noise(Noise {
            lost: random.random_range(0..40),
            doubled: random.random_range(0..30),
            delay: random.random_range(0..300),
        }),
        5 => Fault::PowerCut(one, None),
        6 => Fault::PowerCut(one, Some(random.random_range(1..60))),
        7 => Fault::Kill(one),
        8 => Fault::Restart(one),
        9 => Fault::Pause(one, if random.random() { Pause::Process } else { Pause::Machine }),
        10 => Fault::WrongTime(one, random.random_range(-100_000_000..100_000_000)),
        11 => Fault::Haste(one, random.random_range(-10..=10)),
        12 => Fault::SlowDisk(one, random.random_range(10..400)),
        13 => Fault::BadDisk(one, random.random_range(0..5), random.random_range(0..5)),
        14 => Fault::FullDisk(one),
        15 => Fault::Add(one, random.random()),
        16 => {
            if random.random() {
                Fault::Remove(one)
            } else {
                Fault::Promote(one)
            }
        }
        17 => Fault::Transfer(one),
        _ => {
            let points: Vec<Point> =
                Point::ALL.iter().copied().filter(|point| !point.needs_database()).collect();
            let spared = if random.random() { 0 } else { random.random_range(0..40) };
            Fault::PowerCutAt(one, points[random.random_range(0..points.len())], spared)
        }
    }
}

/// All links between two groups.
fn split(machines: usize, random: &mut SmallRng) -> Vec<(usize, usize)> {
    let side: Vec<bool> = (0..machines).map(|_| random.random()).collect();
    pairs(machines).filter(|(a, b)| side[*a] != side[*b]).collect()
}

/// Two halves that only one machine reaches.
fn bridge(machines: usize, over: usize) -> Vec<(usize, usize)> {
    let apart = |a: usize, b: usize| a != over && b != over && a % 2 != b % 2;
    pairs(machines).filter(|(a, b)| apart(*a, *b)).collect()
}

fn isolate(machines: usize, one: usize) -> Vec<(usize, usize)> {
    pairs(machines).filter(|(a, b)| *a == one || *b == one).collect()
}

/// One machine hears no more, or is heard no more.
fn one_way(machines: usize, one: usize, random: &mut SmallRng) -> Vec<(usize, usize)> {
    let deaf: bool = random.random();
    pairs(machines).filter(|(a, b)| if deaf { *b == one } else { *a == one }).collect()
}

fn pairs(machines: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..machines).flat_map(move |a| (0..machines).filter(move |b| a != *b).map(move |b| (a, b)))
}
