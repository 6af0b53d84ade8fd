//! Writes behind the back of whoever makes what is to be written.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{Builder, JoinHandle};

use super::PART_BYTES;
use super::rows::Rows;
use crate::aside::aside;
use crate::engine::{Batch, Cf, Engine};
use crate::error::{Error, Result};

/// What is written at once.
#[derive(Default)]
pub(super) struct Part {
    pub(super) versions: Rows,
    pub(super) events: Rows,
    pub(super) others: Batch,
}

impl Part {
    /// An empty one, with room for what is written at once.
    pub(super) fn new() -> Part {
        let mut part = Part::default();
        part.versions.expect(PART_BYTES);
        part
    }

    /// Writes it, and leaves it empty.
    fn write(&mut self, engine: &dyn Engine) -> Result<()> {
        let (events, versions) = aside(
            "skiff-fill-ev",
            || engine.load(Cf::Events, &mut self.events.sorted()),
            || engine.load(Cf::Kv, &mut self.versions.sorted()),
        )?;
        versions.and(events)?;
        self.versions.clear();
        self.events.clear();
        match std::mem::take(&mut self.others) {
            others if others.ops.is_empty() => Ok(()),
            others => engine.write(others),
        }
    }
}

/// Writes parts in their order, while the next one is made.
pub(super) struct Writer {
    parts: Option<SyncSender<Part>>,
    /// Parts that were written: their memory is used again.
    written: Receiver<Part>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Writer {
    /// Begins.
    ///
    /// # Errors
    /// There is no thread to be had.
    pub(super) fn start(engine: Arc<dyn Engine>) -> Result<Writer> {
        // None waits: they are large.
        let (parts, waiting) = sync_channel::<Part>(0);
        let (back, written) = sync_channel(1);
        let work = move || {
            waiting.into_iter().try_for_each(|mut part| {
                part.write(engine.as_ref())?;
                // One is enough.
                let _ = back.try_send(part);
                Ok(())
            })
        };
        let thread = Builder::new().name("skiff-fill".into()).spawn(work);
        let thread = thread.map_err(|e| Error::Other(format!("failed to start a thread: {e}")))?;
        Ok(Writer { parts: Some(parts), written, thread: Some(thread) })
    }

    /// Writes a part, soon; answers an empty one.
    ///
    /// # Errors
    /// One before it could not be written.
    pub(super) fn write(&mut self, part: Part) -> Result<Part> {
        let sent = self.parts.as_ref().is_some_and(|parts| match parts.try_send(part) {
            // The writer is the slower side: take the sorting off it.
            Err(TrySendError::Full(mut part)) => {
                part.versions.sort();
                parts.send(part).is_ok()
            }
            sent => sent.is_ok(),
        });
        match sent {
            true => Ok(self.written.try_recv().unwrap_or_else(|_| Part::new())),
            false => self.end().and(Err(Error::Other("the writer has stopped".into()))),
        }
    }

    /// Waits until everything is written; nothing can be after that.
    ///
    /// # Errors
    /// Something could not be.
    pub(super) fn end(&mut self) -> Result<()> {
        self.parts = None;
        let failed = || Error::Other("the write was aborted".into());
        self.thread.take().map_or(Ok(()), |thread| thread.join().map_err(|_| failed())?)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Whoever gives up deletes the files next.
        let _ = self.end();
    }
}
