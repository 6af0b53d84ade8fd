//! A run from beginning to end: trouble, then peace, then the verdict.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Once;

use skiff_raft::wal::{LogEntry, LogImage};
use skiff_store::Store;

use crate::history::Ask;
use crate::judge::judge;
use crate::net::Millis;
use crate::planted::Planted;
use crate::schedule::{Schedule, TROUBLE};
use crate::trace::Trace;
use crate::world::World;

/// How long members may need to be well again, once nothing is wrong any more.
const RECOVERY: Millis = 60_000;
/// How often the logs are compared while members run.
const COMPARE: Millis = 5_000;

/// What a run that went well was like.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Lines of the trace, and their hash.
    pub(crate) trace: (u64, u64),
    pub(crate) millis: Millis,
    pub(crate) operations: usize,
    pub(crate) answered: usize,
    pub(crate) revisions: usize,
    pub(crate) snapshots: usize,
}

thread_local! {
    /// What panicked on this thread: tokio keeps it to itself.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

pub(crate) fn listen_to_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.set(Some(panic.to_string()));
            before(panic);
        }));
    });
    PANIC.set(None);
}

/// Runs a schedule.
///
/// # Errors
/// The first thing that was wrong.
pub(crate) fn run(
    seed: u64,
    schedule: &Schedule,
    planted: Option<Planted>,
    trace: &Trace,
) -> Result<Report, String> {
    listen_to_panics();
    let mut world = World::new(seed, schedule, planted, trace.clone());
    let mut events = schedule.events.iter().peekable();
    while world.now < TROUBLE {
        while let Some(event) = events.next_if(|event| event.at <= world.now) {
            world.strike(event);
        }
        world.speak();
        step(&mut world)?;
    }
    world.heal();
    recover(&mut world)?;
    let World { oracle, now, net, .. } = &world;
    judge(oracle)?;
    let answered = oracle.operations.iter().filter(|operation| operation.told.is_some()).count();
    Ok(Report {
        trace: trace.sum(),
        millis: *now,
        operations: oracle.operations.len(),
        answered,
        revisions: oracle.changes.len(),
        snapshots: net.snapshots(),
    })
}

/// A millisecond, and a look at what it brought.
pub(crate) fn step(world: &mut World) -> Result<(), String> {
    world.tick();
    if world.now.is_multiple_of(COMPARE) {
        compare_logs(world)?;
    }
    if let Some(panic) = PANIC.take() {
        return Err(format!("at {} ms: {panic}", world.now));
    }
    world.oracle.wrong().map_or(Ok(()), |wrong| Err(wrong.to_owned()))
}

/// Steps until something holds.
pub(crate) fn until(
    world: &mut World,
    what: &str,
    mut holds: impl FnMut(&mut World) -> bool,
) -> Result<(), String> {
    let deadline = world.now + RECOVERY;
    while !holds(world) {
        if world.now >= deadline {
            let told: Vec<String> = world
                .machines
                .iter()
                .map(|machine| format!("{:?}", machine.node().map(|node| node.status())))
                .collect();
            return Err(format!("at {} ms: waited in vain for {what}: {}", world.now, told.join("; ")));
        }
        step(world)?;
    }
    Ok(())
}

/// Members must agree, serve, end leases, and hold the same.
fn recover(world: &mut World) -> Result<(), String> {
    until(world, "all clients to hear something", |world| {
        world.clients.iter().all(|client| client.is_idle())
    })?;
    until(world, "all members to agree", |world| world.agrees())?;
    for index in 0..world.machines.len() {
        serve(world, index)?;
    }
    until(world, "all leases to end", |world| world.oracle.leased() == 0)?;
    until(world, "all members to agree again", |world| world.agrees())?;
    let revision = world.oracle.head();
    for index in 0..world.machines.len() {
        if world.machines[index].node().is_some() {
            ask(world, index, &Ask::Hash { revision })?;
        }
    }
    for machine in &world.machines {
        machine.stop();
    }
    until(world, "all members to stop", |world| {
        world.machines.iter_mut().all(|machine| machine.node().is_none() || machine.has_stopped())
    })?;
    compare_logs(world)?;
    note_disks(world);
    Ok(())
}

/// Each member with a vote must take a write, and read it.
fn serve(world: &mut World, index: usize) -> Result<(), String> {
    let Some(node) = world.machines[index].node() else { return Ok(()) };
    if node.status().is_learner {
        return Ok(());
    }
    let (key, value) = (format!("last/{index}"), format!("last-{index}"));
    ask(world, index, &Ask::Put { key: key.clone(), value, lease: 0 })?;
    ask(world, index, &Ask::Read { key, serializable: false })
}

/// Asks until there is an answer.
fn ask(world: &mut World, index: usize, ask: &Ask) -> Result<(), String> {
    let asked = world.oracle.operations.len();
    until(world, &format!("machine {index} to answer {ask:?}"), |world| {
        if world.oracle.operations.len() > asked
            && world.oracle.operations.last().is_some_and(|operation| operation.told.is_some())
        {
            return true;
        }
        if world.clients[0].is_idle() {
            world.ask(index, ask.clone());
        }
        false
    })
}

/// Entries of one index and term are the same in all logs, and so are those
/// that are committed.
fn compare_logs(world: &World) -> Result<(), String> {
    let wrong = |what: String| format!("at {} ms: {what}", world.now);
    let mut entries: BTreeMap<(u64, u64), (usize, LogEntry)> = BTreeMap::new();
    let mut committed: BTreeMap<u64, (usize, u64)> = BTreeMap::new();
    for machine in &world.machines {
        let at = machine.index;
        let failed = |error| wrong(format!("the log of machine {at} cannot be read: {error}"));
        let log = LogImage::open(machine.disk(), &machine.log_dir()).map_err(failed)?;
        let last_committed = log.committed().map_or(0, |id| id.index);
        for index in log.range() {
            let Some(entry) = log.entry(index).map_err(failed)? else { continue };
            let term = entry.id.term;
            if index <= last_committed {
                let (whose, other) = *committed.entry(index).or_insert((at, term));
                if other != term {
                    return Err(wrong(format!(
                        "entry {index} is committed in terms {other} (machine {whose}) and {term} (machine {at})"
                    )));
                }
            }
            let (whose, other) = entries.entry((term, index)).or_insert_with(|| (at, entry.clone()));
            if *other != entry {
                return Err(wrong(format!("entry {index} of term {term} differs between {whose} and {at}")));
            }
        }
    }
    Ok(())
}

/// What the disks hold in the end belongs to the trace.
fn note_disks(world: &World) {
    use skiff_raft::disk::Disk;
    for machine in &world.machines {
        let mut names = machine.disk().list(&machine.log_dir()).unwrap_or_default();
        names.sort();
        for name in names {
            let bytes = machine.disk().contents(&machine.log_dir().join(&name)).unwrap_or_default();
            world.trace.note(format_args!("machine {} {name} {:08x}", machine.index, crc32c::crc32c(&bytes)));
        }
    }
}
