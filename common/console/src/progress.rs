//! Progress reporting on standard error.

use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Minimum interval between two lines in a log.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum interval between two redraws of the bar.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const TEMPLATE: &str = "[{bar:30}] {msg}";

/// Reports progress on standard error: a bar on a terminal, rate-limited lines elsewhere.
pub struct Progress {
    terminal: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_update: Option<Instant>,
    bar: Option<ProgressBar>,
}

impl State {
    /// Leaves the bar on the screen as it is, and moves to the next line.
    fn end_bar(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.abandon();
        }
    }
}

impl Progress {
    /// Creates a reporter. Nothing is printed before the first update.
    pub fn new() -> Self {
        // A terminal that cannot redraw a line (TERM=dumb) gets log lines.
        let terminal = std::io::stderr().is_terminal() && !ProgressDrawTarget::stderr().is_hidden();
        Self { terminal, state: Mutex::default() }
    }

    /// Starts a new phase. A phase that ends within one interval prints nothing.
    pub fn start_phase(&self) {
        let mut state = self.lock();
        state.end_bar();
        state.last_update = Some(Instant::now());
    }

    /// Reports that `percent` of the work is done. `message` is only called when an update is due.
    pub fn update(&self, percent: u64, message: impl FnOnce() -> String) {
        let mut state = self.lock();
        let interval = if self.terminal { REDRAW_INTERVAL } else { LOG_INTERVAL };
        if state.last_update.is_some_and(|last| last.elapsed() < interval) {
            return;
        }
        state.last_update = Some(Instant::now());
        if self.terminal {
            let bar = state.bar.get_or_insert_with(new_bar);
            bar.set_position(percent.min(100));
            bar.set_message(message());
        } else {
            let _ = writeln!(std::io::stderr(), "{}", message());
        }
    }

    /// Prints a line at once, below the bar.
    pub fn println(&self, line: &str) {
        self.lock().end_bar();
        let _ = writeln!(std::io::stderr(), "{line}");
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.lock().end_bar();
    }
}

fn new_bar() -> ProgressBar {
    let style = ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(100).with_style(style.progress_chars("#."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_template_is_valid() {
        assert!(ProgressStyle::with_template(TEMPLATE).is_ok());
    }

    #[test]
    fn updates_are_rate_limited() {
        let progress = Progress { terminal: false, state: Mutex::default() };
        let mut calls = 0;
        for percent in [1, 2] {
            progress.update(percent, || {
                calls += 1;
                String::new()
            });
        }
        assert_eq!(calls, 1);
    }
}
