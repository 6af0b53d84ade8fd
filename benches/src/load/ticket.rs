//! When the next request is due, and when it is enough.
//!
//! At a fixed rate, request number n is due at n / rate after the start. A clock gives a
//! permit for each request that is due; clients take permits, and find the time by the
//! number. So a backlog is one number, however long it is, and each request in it counts from
//! when it was due.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use super::{Pace, Plan};

/// Shortest time between two looks at the clock: permits of a high rate come a few together.
const TICK: Duration = Duration::from_micros(100);

/// Leave to make a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    pub(crate) number: u64,
    pub(crate) due: Instant,
}

/// Gives them out.
#[derive(Debug)]
pub(crate) struct Tickets {
    pace: Pace,
    start: Instant,
    warmed_up: Instant,
    /// A request was due after the warm-up. Until then a closed loop goes on, however slow the server is.
    has_measured: AtomicBool,
    end: Instant,
    /// When even those that are due are not made any more.
    last_call: Instant,
    /// How many there are.
    count: u64,
    next: AtomicU64,
    permits: Semaphore,
}

impl Tickets {
    /// Those of a plan that begins at `start`; late ones are still made for `patience`.
    pub(crate) fn new(plan: &Plan, start: Instant, patience: Duration) -> Self {
        let time = plan.warm_up + plan.duration;
        let (total, forever) = (plan.total.unwrap_or(u64::MAX), Duration::from_secs(86_400));
        let (count, time) = match (plan.pace, plan.total) {
            (Pace::Open(rate), None) => ((rate * time.as_secs_f64()) as u64, time),
            (Pace::Open(rate), Some(_)) => {
                (total, Duration::from_secs_f64((total as f64 / rate).min(86_400.0)))
            }
            (Pace::Closed(_), None) => (total, time),
            (Pace::Closed(_), Some(_)) => (total, forever),
        };
        let end = start + time;
        let (next, permits) = (AtomicU64::new(0), Semaphore::new(0));
        let (warmed_up, has_measured) = (start + plan.warm_up, AtomicBool::new(false));
        Self {
            pace: plan.pace,
            start,
            warmed_up,
            has_measured,
            end,
            last_call: end + patience,
            count,
            next,
            permits,
        }
    }

    /// The next one of a client that was free since `free`.
    pub(crate) async fn next(&self, free: Instant) -> Option<Ticket> {
        match self.pace {
            Pace::Closed(think) => {
                let mut due = free;
                if !think.is_zero() {
                    tokio::time::sleep_until((free + think).into()).await;
                    // The timer ticks in milliseconds: it is late, and not the server.
                    due = Instant::now();
                }
                let is_first = due >= self.warmed_up && !self.has_measured.swap(true, Ordering::Relaxed);
                let number =
                    (is_first || due < self.end).then(|| self.next.fetch_add(1, Ordering::Relaxed))?;
                (number < self.count).then_some(Ticket { number, due })
            }
            Pace::Open(rate) => {
                // It is never closed.
                self.permits.acquire().await.ok()?.forget();
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                let due = self.start + Duration::from_secs_f64(number as f64 / rate);
                (number < self.count && Instant::now() < self.last_call).then_some(Ticket { number, due })
            }
        }
    }

    /// Requests that were due and never made, since no client was free.
    pub(crate) fn missed(&self, made: u64) -> u64 {
        match self.pace {
            Pace::Open(_) => self.count.saturating_sub(made),
            Pace::Closed(_) => 0,
        }
    }

    /// Gives permits as time goes by, and in the end one more to each client. It blocks: tokio's
    /// own timer ticks in milliseconds, which is more than most answers take.
    pub(crate) fn keep_time(&self, clients: usize) {
        let Pace::Open(rate) = self.pace else { return };
        let mut given = 0;
        while given < self.count {
            let next = self.start + Duration::from_secs_f64(given as f64 / rate);
            std::thread::sleep(next.saturating_duration_since(Instant::now()).max(TICK));
            let due = (self.start.elapsed().as_secs_f64() * rate) as u64 + 1;
            let due = due.clamp(given, self.count);
            self.permits.add_permits((due - given) as usize);
            given = due;
        }
        self.permits.add_permits(clients);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_are_due_by_the_clock_and_not_by_the_answers() {
        let plan = Plan { pace: Pace::Open(10_000.0), total: Some(200), ..Plan::default() };
        let start = Instant::now();
        let tickets = Tickets::new(&plan, start, Duration::from_secs(60));
        // The only client is away while all of them fall due.
        tickets.keep_time(1);
        let mut taken = Vec::new();
        while let Some(ticket) = tickets.next(Instant::now()).await {
            taken.push((ticket.number, ticket.due - start));
        }
        let expected: Vec<_> = (0..200).map(|n| (n, Duration::from_secs_f64(n as f64 / 10_000.0))).collect();
        assert_eq!(taken, expected);
        assert_eq!(tickets.missed(200), 0);
    }

    #[tokio::test]
    async fn a_warm_up_request_that_outlasts_the_run_is_followed_by_a_measured_one() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let tickets =
            Tickets::new(&Plan { warm_up: second, duration: second, ..Plan::default() }, start, second);
        assert!(tickets.next(start).await.is_some());
        assert!(tickets.next(start + 3 * second).await.is_some());
        assert!(tickets.next(start + 6 * second).await.is_none());
    }

    #[tokio::test]
    async fn a_count_ends_a_run_and_so_does_time() {
        let plan = Plan { total: Some(3), duration: Duration::ZERO, ..Plan::default() };
        let tickets = Tickets::new(&plan, Instant::now(), Duration::ZERO);
        let mut count = 0;
        while tickets.next(Instant::now()).await.is_some() {
            count += 1;
        }
        assert_eq!(count, 3);
        let plan = Plan { duration: Duration::from_secs(5), ..Plan::default() };
        let start = Instant::now();
        let tickets = Tickets::new(&plan, start, Duration::ZERO);
        assert!(tickets.next(start + Duration::from_secs(4)).await.is_some());
        assert!(tickets.next(start + Duration::from_secs(5)).await.is_none());
    }
}
