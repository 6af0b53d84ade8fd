//! Keeps the election going under a NOSPACE alarm, which refuses puts and allows deletions. No upstream counterpart.
//!
//! Numbered empty keys, the tickets, are stored with the lease. In place of a write, a server deletes the lease and the
//! first tickets, if neither has changed. The number of the first remaining ticket then gives the lease's state and
//! duration. It names no holder: only the server whose deletion succeeded knows that the lease is its own.
//!
//! An earlier release sees no lease, and so leaves the address alone while that answers.

use std::time::Duration;

use super::election::{Lease, MAX_DURATION, State};

/// The last ticket is never deleted, and stands for a held lease. With the lease, all fit into one etcd transaction.
pub(super) const LAST: usize = 16 * STATES.len();
/// Of a lease that is held by a ticket.
pub(super) const DURATION: Duration = Duration::from_secs(10);
/// How long the address must answer no ping before a ticket is spent to contest it.
pub(super) const SILENCE: Duration = Duration::from_secs(3);
/// What the tickets stand for, in rotation. Ticket 0 stands for nothing.
const STATES: [(State, Duration); 4] = [
    (State::Uncontested, DURATION),
    (State::Contested, MAX_DURATION),
    (State::Contested, DURATION),
    (State::Released, DURATION),
];

/// The first remaining ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) number: usize,
    /// When all were last written.
    pub(super) revision: i64,
}

impl Ticket {
    /// The next ticket that stands for `lease`, if one is left.
    pub(super) fn next_for(self, lease: &Lease) -> Option<Ticket> {
        let wanted = match lease.state {
            State::Uncontested | State::Renewed => (State::Uncontested, DURATION),
            State::Contested if lease.duration() > DURATION => (State::Contested, MAX_DURATION),
            state => (state, DURATION),
        };
        let number = (self.number + 1..=LAST).find(|number| STATES[number % STATES.len()] == wanted)?;
        Some(Ticket { number, ..self })
    }

    /// The record that it stands for while none is stored. `spent` is this server's last write by a ticket.
    pub(super) fn record(self, spent: Option<&(Ticket, Lease)>) -> Option<(Lease, i64)> {
        let (state, duration) = STATES[self.number % STATES.len()];
        let lease = match spent {
            _ if self.number == 0 => return None,
            Some((ticket, lease)) if *ticket == self && state == State::Uncontested => lease.clone(),
            _ => Lease::anonymous(self.number as u64),
        };
        Some((lease.with(state, duration), self.revision))
    }
}
