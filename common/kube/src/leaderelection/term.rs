//! Keeps a former leader from acting. When a frozen process resumes, all its timers fire in any order, so work cannot
//! rely on being cancelled first: it checks the deadline itself, each time that it is polled.
//!
//! Upstream exits the process instead.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::time::Instant;

/// One uninterrupted period of leadership. Once it has ended, it never resumes.
#[derive(Clone, Debug)]
pub struct Term {
    /// `None` without an election.
    deadline: Arc<Mutex<Option<Instant>>>,
}

fn is_ahead(deadline: Option<Instant>) -> bool {
    deadline.is_none_or(|deadline| Instant::now() < deadline)
}

impl Term {
    pub(super) fn until(deadline: Option<Instant>) -> Term {
        Term { deadline: Arc::new(Mutex::new(deadline)) }
    }

    /// Moves the deadline; false if it has passed.
    pub(super) fn extend(&self, until: Instant) -> bool {
        let mut deadline = self.deadline.lock();
        let is_current = is_ahead(*deadline);
        if is_current {
            *deadline = Some(until);
        }
        is_current
    }

    pub(super) fn end(&self) {
        *self.deadline.lock() = Some(Instant::now());
    }

    fn is_current(&self) -> bool {
        let deadline = self.deadline.lock();
        is_ahead(*deadline)
    }

    /// Runs `work` during the term. After that it stays pending, until its owner drops it.
    pub fn guard<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        let mut work = Box::pin(work);
        poll_fn(move |context| if self.is_current() { work.as_mut().poll(context) } else { Poll::Pending })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_runs_until_the_deadline_and_a_late_renewal_does_not_resume_it() {
        let second = Duration::from_secs(1);
        let term = Term::until(Some(Instant::now() + second));
        let runs = || term.clone().guard(async {}).now_or_never().is_some();
        assert!(term.extend(Instant::now() + 2 * second));
        advance(second).await;
        assert!(runs());
        advance(second).await;
        assert!(!term.extend(Instant::now() + second));
        assert!(!runs());
    }
}
