//! One priority level: its executing requests and its queues.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/flowcontrol/fairqueuing/queueset`.

use std::collections::{BTreeMap, VecDeque};

use super::shuffle_sharding;

/// The limits of a priority level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// Requests are never queued or rejected.
    pub(super) exempt: bool,
    /// The nominal concurrency limit.
    pub(super) nominal: usize,
    /// The nominal seats that other levels may borrow while they are idle.
    pub(super) lendable: usize,
    /// The upper limit, including borrowed seats.
    pub(super) most: usize,
    /// The number of queues, and the hand size.
    pub(super) queues: u32,
    pub(super) hand: usize,
    /// The queue length limit; 0 if requests are rejected instead of queued.
    pub(super) length: usize,
}

impl Limits {
    /// The seats that are never lent.
    pub(super) fn reserved(&self) -> usize {
        self.nominal.saturating_sub(self.lendable)
    }
}

/// Why a request is rejected at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// No seat is free, and the level does not queue.
    NoSeat,
    /// The queue is full.
    QueueFull,
}

impl Refusal {
    /// The `reason` label of the metric.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Refusal::NoSeat => "concurrency-limit",
            Refusal::QueueFull => "queue-full",
        }
    }
}

/// Cumulative request counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) seated: u64,
    pub(super) refused: u64,
    /// Timed out in a queue.
    pub(super) late: u64,
    /// Cancelled in a queue.
    pub(super) gone: u64,
}

/// The executing and queued requests of a level. `W` wakes a queued request.
pub(super) struct Level<W> {
    pub(super) limits: Limits,
    /// The level was deleted, and is draining (quiescing).
    pub(super) is_leaving: bool,
    pub(super) working: usize,
    pub(super) waiting: usize,
    pub(super) counts: Counts,
    /// The non-empty queues.
    pub(super) queues: BTreeMap<u32, Queue<W>>,
}

/// One queue, shared by a few flows.
pub(super) struct Queue<W> {
    /// In order of their sequence numbers.
    pub(super) waiting: VecDeque<(u64, W)>,
    pub(super) working: usize,
    /// The step since which it has waited for its next seat.
    since: u64,
}

impl<W> Queue<W> {
    fn load(&self) -> usize {
        self.waiting.len() + self.working
    }
}

impl<W> Level<W> {
    pub(super) fn new() -> Level<W> {
        Level {
            limits: Limits::default(),
            is_leaving: false,
            working: 0,
            waiting: 0,
            counts: Counts::default(),
            queues: BTreeMap::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.working == 0 && self.waiting == 0
    }

    /// The seats that it uses from the lendable pool, its own included.
    pub(super) fn taken(&self) -> usize {
        let taken = self.working.saturating_sub(self.limits.reserved());
        if self.limits.exempt { taken.min(self.limits.lendable) } else { taken }
    }

    /// Whether a seat is free, either a reserved or a spare one.
    pub(super) fn has_seat(&self, spare: usize) -> bool {
        self.limits.exempt
            || self.working < self.limits.reserved()
            || self.working < self.limits.most && spare > 0
    }

    /// Its utilization of its nominal seats, in millionths.
    pub(super) fn part(&self) -> usize {
        self.working.saturating_mul(1_000_000).checked_div(self.limits.nominal).unwrap_or(usize::MAX)
    }

    /// The queue for a request of a flow.
    pub(super) fn queue_of(&self, flow: u64) -> u32 {
        let busy = |queue| self.queues.get(&queue).map_or(0, Queue::load);
        shuffle_sharding::choose(flow, self.limits.queues, self.limits.hand, busy)
    }

    /// Dispatches a request at once.
    pub(super) fn seat(&mut self, queue: u32) {
        self.queue(queue).working += 1;
        self.working += 1;
        self.counts.seated += 1;
    }

    /// Enqueues a request.
    pub(super) fn wait(&mut self, queue: u32, number: u64, call: impl FnOnce() -> W) -> Result<(), Refusal> {
        let waiting = self.queues.get(&queue).map_or(0, |queue| queue.waiting.len());
        if waiting >= self.limits.length {
            self.counts.refused += 1;
            return Err(if self.limits.length == 0 { Refusal::NoSeat } else { Refusal::QueueFull });
        }
        let queue = self.queue(queue);
        if waiting == 0 {
            queue.since = number;
        }
        queue.waiting.push_back((number, call()));
        self.waiting += 1;
        Ok(())
    }

    /// The next queue to serve: the one with the fewest seats, then the one that has waited longest.
    pub(super) fn next(&self) -> Option<(u64, u32)> {
        if self.waiting == 0 {
            return None;
        }
        let waiting = self.queues.iter().filter(|(_, queue)| !queue.waiting.is_empty());
        let next = waiting.min_by_key(|(_, queue)| (queue.working, queue.since));
        next.map(|(index, queue)| (queue.since, *index))
    }

    /// Dispatches the first request of a queue.
    pub(super) fn call(&mut self, index: u32, step: u64) -> Option<W> {
        let queue = self.queues.get_mut(&index)?;
        let (_, call) = queue.waiting.pop_front()?;
        queue.since = step;
        self.waiting -= 1;
        self.seat(index);
        Some(call)
    }

    /// Removes a request, executing or queued.
    pub(super) fn leave(&mut self, index: u32, number: u64, late: bool) {
        let Some(queue) = self.queues.get_mut(&index) else { return };
        match queue.waiting.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(ticket) => {
                queue.waiting.remove(ticket);
                self.waiting -= 1;
                *(if late { &mut self.counts.late } else { &mut self.counts.gone }) += 1;
            }
            Err(_) => {
                queue.working -= 1;
                self.working -= 1;
            }
        }
        if queue.load() == 0 {
            self.queues.remove(&index);
        }
    }

    fn queue(&mut self, index: u32) -> &mut Queue<W> {
        let new = || Queue { waiting: VecDeque::new(), working: 0, since: 0 };
        self.queues.entry(index).or_insert_with(new)
    }
}
