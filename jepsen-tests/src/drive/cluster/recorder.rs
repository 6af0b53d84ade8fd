//! The history while it is written.

use std::sync::Arc;
use std::time::Instant;

use jepsen_tests::cluster::history::{History, Time, VERSION};
use parking_lot::{Mutex, MutexGuard};

/// A handle to the history and its clock.
#[derive(Clone)]
pub(super) struct Recorder {
    began: Instant,
    history: Arc<Mutex<History>>,
}

impl Recorder {
    pub(super) fn new() -> Recorder {
        let history = History { version: VERSION, ..History::default() };
        Recorder { began: Instant::now(), history: Arc::new(Mutex::new(history)) }
    }

    pub(super) fn now(&self) -> Time {
        self.began.elapsed().as_nanos() as Time
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }
}
