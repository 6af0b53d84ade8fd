//! Latencies over time, in a bounded number of slots.

use std::time::Duration;

use hdrhistogram::Histogram;

use super::record::{LONGEST, UNIT};

/// Most slots; then each two become one.
const MAX_SLOTS: usize = 120;
const FIRST_WIDTH: Duration = Duration::from_millis(250);

/// A histogram for each slot of time.
#[derive(Debug, Clone)]
pub(crate) struct Timeline {
    width: Duration,
    slots: Vec<Histogram<u32>>,
}

impl Default for Timeline {
    fn default() -> Self {
        Self { width: FIRST_WIDTH, slots: Vec::new() }
    }
}

impl Timeline {
    /// Notes a latency, in nanoseconds, of a request that was due this long after the start.
    pub(crate) fn record(&mut self, at: Duration, latency: u64) {
        let slot = loop {
            let slot = (at.as_nanos() / self.width.as_nanos()) as usize;
            if slot < MAX_SLOTS {
                break slot;
            }
            self.halve();
        };
        while self.slots.len() <= slot {
            self.slots.push(empty());
        }
        self.slots[slot].saturating_record(latency);
    }

    /// Makes one slot of each two.
    fn halve(&mut self) {
        let mut slots: Vec<Histogram<u32>> = Vec::with_capacity(MAX_SLOTS);
        for (number, slot) in std::mem::take(&mut self.slots).into_iter().enumerate() {
            match slots.last_mut() {
                // Both have the same bounds.
                Some(last) if number % 2 == 1 => _ = last.add(slot),
                _ => slots.push(slot),
            }
        }
        (self.slots, self.width) = (slots, self.width * 2);
    }

    /// Adds what another one noted.
    pub(crate) fn add(&mut self, mut other: Timeline) {
        while self.width < other.width {
            self.halve();
        }
        while other.width < self.width {
            other.halve();
        }
        for (number, slot) in other.slots.into_iter().enumerate() {
            match self.slots.get_mut(number) {
                Some(own) => _ = own.add(slot),
                None => self.slots.push(slot),
            }
        }
    }

    /// The slots, with when each begins.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (Duration, &Histogram<u32>)> {
        self.slots.iter().enumerate().map(|(number, slot)| (self.width * number as u32, slot))
    }

    /// How long a slot is.
    pub(crate) fn width(&self) -> Duration {
        self.width
    }
}

fn empty() -> Histogram<u32> {
    // Two digits are enough for a plot.
    Histogram::new_with_bounds(UNIT, LONGEST, 2).expect("the histogram bounds are valid constants")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_lost_when_slots_become_one() {
        let (mut line, mut short) = (Timeline::default(), Timeline::default());
        for second in 0..1000 {
            line.record(Duration::from_secs(second), second * 1_000_000);
        }
        short.record(Duration::from_secs(900), 5);
        line.add(short);
        assert!(line.slots.len() <= MAX_SLOTS);
        assert_eq!(line.slots().map(|(_, slot)| slot.len()).sum::<u64>(), 1001);
        let (at, last) = line.slots().last().unwrap();
        assert!(at <= Duration::from_secs(999) && at + line.width() > Duration::from_secs(999));
        assert!(last.max() >= 998_000_000);
    }
}
