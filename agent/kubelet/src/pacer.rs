//! Spaces the calls for which a pod's shim runs runc. Upstream has no counterpart.
//!
//! containerd's shim queues 32 exits of its children. With more at once, as when a hundred containers are signalled
//! together, it stops reaping: the pod can then be neither stopped nor removed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Calls that begin at once.
const BURST: usize = 8;
/// A call that takes longer waits for its container and not for runc, and makes room for the next.
const TURN: Duration = Duration::from_secs(1);

/// The turns of one pod.
#[derive(Clone, Debug)]
pub(crate) struct Pacer(Arc<Semaphore>);

impl Default for Pacer {
    fn default() -> Pacer {
        Pacer(Arc::new(Semaphore::new(BURST)))
    }
}

impl Pacer {
    /// Begins a call in its turn. The wait counts against no timeout of the call, so that the kills after a grace
    /// period are spaced as the signals were.
    pub(crate) async fn run<T>(&self, call: impl Future<Output = T>) -> T {
        let (mut call, turn) = (pin!(call), self.0.acquire().await);
        if let Ok(result) = timeout(TURN, &mut call).await {
            return result;
        }
        drop(turn);
        call.await
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// When each of 17 calls that take `length` begins, in milliseconds.
    async fn starts(length: Duration) -> Vec<u128> {
        let (pacer, first) = (Pacer::default(), Instant::now());
        let call = async || {
            let began = first.elapsed().as_millis();
            sleep(length).await;
            began
        };
        join_all((0..17).map(|_| pacer.run(call()))).await
    }

    #[tokio::test(start_paused = true)]
    async fn eight_calls_begin_at_once_and_slow_ones_hold_the_next_for_a_second() {
        let waves = |step: u128| (0..17).map(|index| index / 8 * step).collect::<Vec<_>>();
        assert_eq!(starts(Duration::from_millis(50)).await, waves(50));
        assert_eq!(starts(Duration::from_secs(30)).await, waves(1000));
    }
}
