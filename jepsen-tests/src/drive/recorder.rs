//! Writes the history while the run goes on.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use jepsen_tests::history::{Fault, Operation, Outcome, Run, Writer};

use super::shared::lock;

/// The history's file and clock.
#[derive(Debug)]
pub(crate) struct Recorder {
    begun: Instant,
    /// Gone after the first error, which is told at the end.
    file: std::sync::Mutex<io::Result<Writer<BufWriter<File>>>>,
    answered: AtomicU64,
    failed: AtomicU64,
    unknown: AtomicU64,
}

impl Recorder {
    /// Begins a history.
    pub(crate) fn new(file: &Path, run: Run) -> io::Result<Recorder> {
        Ok(Recorder {
            file: std::sync::Mutex::new(Ok(Writer::new(BufWriter::new(File::create(file)?), run)?)),
            begun: Instant::now(),
            answered: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        })
    }

    /// Nanoseconds since the run began.
    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Adds an operation.
    pub(crate) fn operation(&self, operation: Operation) {
        let counter = match operation.outcome {
            Outcome::Ok(_) => &self.answered,
            Outcome::Failed(_) => &self.failed,
            Outcome::Unknown(_) => &self.unknown,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.write(|file| file.operation(operation));
    }

    /// Adds a fault that is over.
    pub(crate) fn fault(&self, fault: Fault) {
        self.write(|file| file.fault(fault));
    }

    fn write(&self, write: impl FnOnce(&mut Writer<BufWriter<File>>) -> io::Result<()>) {
        let mut file = lock(&self.file);
        if let Ok(writer) = file.as_mut()
            && let Err(error) = write(writer)
        {
            *file = Err(error);
        }
    }

    /// How many operations were answered, failed for sure, and have an unknown outcome.
    pub(crate) fn counts(&self) -> [u64; 3] {
        [&self.answered, &self.failed, &self.unknown].map(|counter| counter.load(Ordering::Relaxed))
    }

    /// Ends the file.
    pub(crate) fn finish(&self) -> io::Result<()> {
        let over = Err(io::Error::other("the history is already closed"));
        std::mem::replace(&mut *lock(&self.file), over)?.finish().map(drop)
    }
}
