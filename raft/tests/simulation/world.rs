//! A run: machines, network, clients and faults, millisecond by millisecond.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use skiff_raft::disk::Fault as DiskFault;
use skiff_raft::node::{End, InitialState};
use skiff_store::watch::{WatchItem, WatchSpec};
use skiff_store::{Cluster as _, Error, Store};

use crate::clients::Client;
use crate::fuse::Fuse;
use crate::history::Ask;
use crate::machine::{Machine, Slot};
use crate::net::{Load, Millis, Net};
use crate::oracle::{FIRST, Oracle};
use crate::planted::Planted;
use crate::schedule::{Event, Fault, Schedule};
use crate::trace::Trace;

/// Clients that ask all the time.
const CLIENTS: usize = 6;
/// Pause before a member that could not start is started again.
const BOOT_PAUSE: Millis = 1_000;
/// How often everything a member says of itself is looked at.
const LOOK: Millis = 100;
/// What a full disk still takes, in bytes.
const LAST_ROOM: u64 = 10_000;

/// What the simulator does later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Later {
    Boot(usize),
    /// The disk of a machine is as it should be.
    Repair(usize),
    RightTime(usize),
    /// A machine whose power was to go after some writes loses it now.
    PowerCut(usize, Millis),
}

/// What watches a member for the oracle.
#[derive(Default)]
struct Eye {
    /// When the process that is watched had started.
    since: Option<Millis>,
    items: Arc<parking_lot::Mutex<Vec<WatchItem>>>,
    next: i64,
}

/// Everything.
pub(crate) struct World {
    pub(crate) now: Millis,
    clock: Arc<AtomicU64>,
    pub(crate) trace: Trace,
    pub(crate) net: Arc<Net>,
    pub(crate) machines: Vec<Machine>,
    /// Machines that the cluster began with.
    first: Vec<usize>,
    /// Those of them that are members since.
    began: BTreeSet<usize>,
    eyes: Vec<Eye>,
    pub(crate) clients: Vec<Client>,
    pub(crate) oracle: Oracle,
    later: Vec<(Millis, Later)>,
    /// Members that stop in order, and when they are to be started again.
    stopping: Vec<(usize, Millis)>,
    /// Machines to be added, with the outcome.
    joining: Vec<(usize, Slot<bool>)>,
    planted: Option<Planted>,
}

impl World {
    pub(crate) fn new(seed: u64, schedule: &Schedule, planted: Option<Planted>, trace: Trace) -> Self {
        let clock = Arc::new(AtomicU64::new(0));
        let net = Net::new(seed, trace.clone(), planted == Some(Planted::RepeatedWrite));
        let machines: Vec<Machine> =
            (0..schedule.machines).map(|i| Machine::new(i, seed, clock.clone(), planted)).collect();
        let mut world = Self {
            now: 0,
            clock,
            trace,
            net,
            eyes: machines.iter().map(|_| Eye::default()).collect(),
            oracle: Oracle::new(machines.len()),
            machines,
            first: (0..schedule.first).collect(),
            began: (0..schedule.first).collect(),
            clients: (0..CLIENTS).map(|i| Client::new(i, seed, planted)).collect(),
            later: Vec::new(),
            stopping: Vec::new(),
            joining: Vec::new(),
            planted,
        };
        for index in world.first.clone() {
            world.boot(index);
        }
        world
    }

    fn boot(&mut self, index: usize) {
        if self.machines[index].running.is_some() {
            return;
        }
        self.trace.note(format_args!("{} machine {index} starts", self.now));
        let begins = self.began.contains(&index);
        let all: Vec<usize> = (0..self.machines.len()).collect();
        let (first, state) =
            if begins { (&self.first, InitialState::New) } else { (&all, InitialState::Existing) };
        self.machines[index].boot(&self.net, first, state);
    }

    fn end(&mut self, index: usize, power_fails: bool) {
        self.trace.note(format_args!("{} machine {index} ends, power fails: {power_fails}", self.now));
        self.machines[index].end(power_fails);
        if power_fails {
            // It may have shown what only the disks of the others had.
            self.oracle.forget(index);
        }
    }

    fn plan(&mut self, after: Millis, later: Later) {
        self.later.push((self.now + after, later));
    }

    /// Lets a millisecond pass.
    pub(crate) fn tick(&mut self) {
        self.now += 1;
        self.clock.store(self.now, Ordering::Relaxed);
        let now = self.now;
        for later in self.later.extract_if(.., |(at, _)| *at <= now).collect::<Vec<_>>() {
            self.do_later(later.1);
        }
        self.deliver();
        for index in 0..self.machines.len() {
            match self.machines[index].tick(now) {
                Some(Err(error)) => self.not_started(index, &error),
                Some(Ok(())) => self.trace.note(format_args!("{now} machine {index} has started")),
                None => {}
            }
            if let Some(down) = self.machines[index].down.take() {
                self.end(index, true);
                self.plan(down, Later::Boot(index));
            }
            self.watch(index);
        }
        for client in &mut self.clients {
            client.listen(now, &self.machines, &mut self.oracle, &self.trace);
        }
        self.finish_stops();
        self.finish_joins();
        if now.is_multiple_of(LOOK) {
            (0..self.machines.len()).for_each(|index| self.look(index));
        }
    }

    fn deliver(&mut self) {
        for parcel in self.net.arrivals(self.now) {
            let machine = &self.machines[parcel.to];
            if let Some(until) = machine.paused_until().filter(|until| *until > self.now) {
                self.net.put_off(parcel, until);
                continue;
            }
            match parcel.load {
                Load::Reply(wake) => wake(),
                Load::Request(request) => match machine.node() {
                    Some(node) => machine.spawn(request(Some(node.clone()))),
                    None => futures::executor::block_on(request(None)),
                },
            }
        }
    }

    /// Reads what the oracle's watcher of a member has got; starts one where
    /// there is none.
    fn watch(&mut self, index: usize) {
        let machine = &self.machines[index];
        let Some((node, since)) = machine.node().zip(machine.running.as_ref().map(|r| r.since)) else {
            return;
        };
        self.oracle.compacted = self.oracle.compacted.max(node.status().compact_revision);
        let eye = &mut self.eyes[index];
        if eye.since != Some(since) {
            // One that comes back goes on where it was, as clients do.
            let next = eye.next.max(FIRST);
            *eye = Eye { since: Some(since), items: Arc::default(), next };
            let (items, all) = (eye.items.clone(), bytes::Bytes::from_static(b"\0"));
            let spec = WatchSpec {
                key: all.clone(),
                range_end: all,
                start_revision: next,
                prev_kv: true,
                ..Default::default()
            };
            let mut watcher = node.watch(spec);
            machine.spawn(async move {
                while let Some(item) = watcher.next().await {
                    items.lock().push(item);
                }
            });
        }
        let items = std::mem::take(&mut *eye.items.lock());
        for item in items {
            if let WatchItem::Compacted { compact_revision } = item {
                if eye.next > compact_revision {
                    let text = format!("machine {index} has compacted {compact_revision}, not {}", eye.next);
                    self.oracle.accuse(self.now, text);
                }
                // Another one looks at what is left.
                eye.next = compact_revision + 1;
                eye.since = None;
                continue;
            }
            self.trace.note(format_args!("{} machine {index} reports {item:?}", self.now));
            let is_lost =
                |item: &WatchItem| matches!(item, WatchItem::Events { revision, .. } if revision % 50 == 0);
            if self.planted != Some(Planted::LostEvent) || !is_lost(&item) {
                self.oracle.watched(self.now, index, &mut eye.next, item);
            }
        }
    }

    /// Looks at what a member says of itself.
    fn look(&mut self, index: usize) {
        let Some(node) = self.machines[index].node().cloned() else { return };
        let ended = node.ended().borrow().clone();
        match ended {
            Some(End::Removed) => {
                self.end(index, false);
                self.renew(index);
                return;
            }
            Some(End::Failed(why)) => {
                let text = format!("the member of machine {index} failed: {why}");
                return self.oracle.accuse(self.now, text);
            }
            Some(End::Stopped) => return,
            None => {}
        }
        let status = node.status();
        self.trace.note(format_args!(
            "{} machine {index}: term {}, leader {:x}, applied {}, revision {}",
            self.now, status.raft_term, status.leader, status.raft_applied_index, status.revision
        ));
        self.oracle.follows(self.now, status.raft_term, status.leader);
        if !status.alarms.is_empty() {
            self.oracle.accuse(self.now, format!("machine {index} has alarms: {:?}", status.alarms));
        }
    }

    /// Makes a machine one that never was a member.
    fn renew(&mut self, index: usize) {
        self.trace.note(format_args!("{} machine {index} is new again", self.now));
        self.began.remove(&index);
        self.machines[index].wipe();
        self.eyes[index] = Eye::default();
        self.oracle.forget(index);
    }

    fn not_started(&mut self, index: usize, error: &Error) {
        self.trace.note(format_args!("{} machine {index} cannot start: {error}", self.now));
        self.end(index, false);
        let text = error.to_string();
        if text.contains("simulated EIO") {
            // The disk failed, and says so: as a service does, it tries again.
            return self.plan(BOOT_PAUSE, Later::Boot(index));
        }
        if text.contains("permanently removed") {
            return self.renew(index);
        }
        if !self.machines[index].is_member() {
            // It was not added, or nobody could tell.
            if text.contains("has no member") {
                return self.renew(index);
            }
            return self.plan(BOOT_PAUSE, Later::Boot(index));
        }
        self.oracle.accuse(self.now, format!("machine {index} cannot start: {error}"));
    }

    fn finish_stops(&mut self) {
        for (index, down) in std::mem::take(&mut self.stopping) {
            if !self.machines[index].has_stopped() {
                self.stopping.push((index, down));
                continue;
            }
            self.end(index, false);
            self.plan(down, Later::Boot(index));
        }
    }

    fn finish_joins(&mut self) {
        for (index, added) in std::mem::take(&mut self.joining) {
            let outcome = *added.lock();
            match outcome {
                // Also where it is not known: a start finds out.
                Some(_) => self.boot(index),
                // Whoever was asked is gone.
                None if Arc::strong_count(&added) == 1 => self.boot(index),
                None => self.joining.push((index, added)),
            }
        }
    }

    fn do_later(&mut self, later: Later) {
        match later {
            Later::Boot(index) => self.boot(index),
            Later::Repair(index) => {
                self.machines[index].disk_delay = 1;
                self.machines[index].disk().set_capacity(u64::MAX);
                self.machines[index].disk().clear_faults();
            }
            Later::RightTime(index) => self.machines[index].haste = 0,
            Later::PowerCut(index, down) => {
                self.end(index, true);
                self.plan(down, Later::Boot(index));
            }
        }
    }

    /// Lets something go wrong.
    pub(crate) fn strike(&mut self, event: &Event) {
        self.trace.note(format_args!("{} fault: {event}", self.now));
        let (now, span) = (self.now, event.span);
        match &event.fault {
            Fault::Cut(links) => self.net.cut(links.clone(), now + span),
            Fault::Noise(noise) => self.net.disturb(*noise, now + span),
            Fault::Latency(latency) => self.net.slow_down(*latency, now + span),
            Fault::SlowSync(index, period) => self.machines[*index].slow_sync = (*period, now + span),
            Fault::PowerCut(index, None) => self.do_later(Later::PowerCut(*index, span)),
            Fault::PowerCut(index, Some(writes)) => {
                self.machines[*index].disk().inject(DiskFault::LosePowerAfter(*writes));
                self.plan(span / 2, Later::PowerCut(*index, span / 2));
            }
            Fault::PowerCutAt(index, point, spared) => {
                self.machines[*index].fuse = Some(Fuse { point: *point, spared: *spared, down: span });
            }
            Fault::Kill(index) => {
                self.end(*index, false);
                self.plan(span, Later::Boot(*index));
            }
            Fault::Restart(index) => {
                if self.machines[*index].node().is_some() {
                    self.machines[*index].stop();
                    self.stopping.push((*index, span));
                }
            }
            Fault::Pause(index, pause) => self.machines[*index].pause(now, now + span, *pause),
            Fault::WrongTime(index, shift) => {
                self.machines[*index].shift.store(*shift, Ordering::Relaxed);
            }
            Fault::Haste(index, haste) => {
                self.machines[*index].haste = *haste;
                self.plan(span, Later::RightTime(*index));
            }
            Fault::SlowDisk(index, delay) => {
                self.machines[*index].disk_delay = *delay;
                self.plan(span, Later::Repair(*index));
            }
            Fault::BadDisk(index, syncs, writes) => {
                self.machines[*index].disk().inject(DiskFault::FailSyncs(*syncs));
                self.machines[*index].disk().inject(DiskFault::FailWrites(*writes));
            }
            Fault::FullDisk(index) => {
                let disk = self.machines[*index].disk();
                disk.set_capacity(disk.used() + LAST_ROOM);
                self.plan(span, Later::Repair(*index));
            }
            Fault::Add(..) | Fault::Promote(_) | Fault::Remove(_) | Fault::Transfer(_) => {
                self.change_members(&event.fault);
            }
        }
    }

    /// Asks the leader, or any member, for a change of the members.
    fn change_members(&mut self, fault: &Fault) {
        let leads = |machine: &&Machine| machine.node().is_some_and(|node| node.leads());
        let running = || self.machines.iter().filter(|machine| machine.node().is_some());
        let Some(asked) = running().find(leads).or_else(|| running().next()) else { return };
        let Some(node) = asked.node().cloned() else { return };
        match *fault {
            Fault::Add(index, learner) => {
                if self.machines[index].is_member() || self.machines[index].running.is_some() {
                    return;
                }
                let (added, url) = (Slot::default(), crate::endpoint::url(index));
                self.joining.push((index, Slot::clone(&added)));
                asked.spawn(async move {
                    let told = node.add(vec![url], learner).await;
                    *added.lock() = Some(told.is_ok());
                });
            }
            Fault::Remove(index) | Fault::Promote(index) | Fault::Transfer(index) => {
                let Some(id) = self.machines[index].node().map(|node| node.id()) else { return };
                let fault = fault.clone();
                asked.spawn(async move {
                    let _ = match fault {
                        Fault::Remove(_) => node.remove(id).await.map(drop),
                        Fault::Promote(_) => node.promote(id).await.map(drop),
                        _ => node.move_leader(id).await,
                    };
                });
            }
            _ => {}
        }
    }

    /// Ends all faults and starts whoever is down.
    pub(crate) fn heal(&mut self) {
        self.trace.note(format_args!("{} all is well again", self.now));
        self.net.heal();
        for later in std::mem::take(&mut self.later) {
            self.do_later(later.1);
        }
        for index in 0..self.machines.len() {
            self.do_later(Later::Repair(index));
            self.do_later(Later::RightTime(index));
            self.machines[index].resume(self.now);
            self.machines[index].fuse = None;
            self.machines[index].slow_sync = (1, 0);
            if self.machines[index].is_member() {
                self.boot(index);
            }
        }
    }

    /// Lets clients ask.
    pub(crate) fn speak(&mut self) {
        for client in &mut self.clients {
            client.speak(self.now, &self.machines, &mut self.oracle, &self.trace);
        }
    }

    /// Has a client ask a member.
    pub(crate) fn ask(&mut self, index: usize, ask: Ask) {
        self.clients[0].ask(self.now, &self.machines[index], ask, &mut self.oracle, &self.trace);
    }

    /// All members run, follow one leader, and are at one revision.
    pub(crate) fn agrees(&self) -> bool {
        if !self.later.is_empty() || !self.joining.is_empty() || !self.stopping.is_empty() {
            return false;
        }
        let mut leaders = BTreeSet::new();
        let mut revisions = BTreeSet::from([self.oracle.head()]);
        for machine in &self.machines {
            match machine.node() {
                Some(node) => {
                    let status = node.status();
                    leaders.insert(status.leader);
                    revisions.insert(status.revision.max(FIRST - 1));
                }
                None if machine.running.is_none() && !machine.is_member() => {}
                None => return false,
            }
        }
        leaders.len() == 1 && !leaders.contains(&0) && revisions.len() == 1
    }
}
