//! The progress of a snapshot operation.

use std::sync::Mutex;

use skiff_backup::Progress;

/// Reports progress on standard error.
pub(crate) struct Bar {
    progress: skiff_console::Progress,
    step: Mutex<String>,
}

impl Bar {
    pub(crate) fn new() -> Bar {
        Bar { progress: skiff_console::Progress::new(), step: Mutex::default() }
    }

    /// Reports `done` of `total` bytes; a total of 0 is unknown.
    pub(crate) fn step(&self, step: &str, done: u64, total: u64) {
        let label = match step {
            "wait" => "waiting for another snapshot to end",
            "write" => "writing",
            "copy" => "copying to the bucket",
            "read" => "reading it back",
            other => other,
        };
        let mut last = self.step.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if *last != label {
            label.clone_into(&mut last);
            self.progress.println(label);
        }
        if let Some(percent) = done.min(total).saturating_mul(100).checked_div(total) {
            self.progress
                .update(percent, || format!("{label} {} of {} MiB ({percent}%)", done >> 20, total >> 20));
        }
    }
}

impl Progress for Bar {
    fn at(&self, step: &'static str, done: u64, total: u64) {
        self.step(step, done, total);
    }
}
