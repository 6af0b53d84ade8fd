//! Flushes and compactions stand back for requests, as long as nobody waits for them.
//!
//! At the priority of everybody else each takes a whole core for tenths of a second: half of a small machine. At a
//! lower one they starve beside busy programs, until writes have to wait. So they have the lower one unless somebody
//! holds a [`PriorityGuard`]. Linux lets a thread rise again only with `CAP_SYS_NICE` or enough of `RLIMIT_NICE`
//! (setpriority(2)): without these nothing is lowered.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, getpriority_process, setpriority_process};

use crate::aside::aside;

/// Added to the nice value: a tenth of a core beside a thread that wants all of it.
const NICER: i32 = 10;
const TASKS: &str = "/proc/self/task";

/// Of RocksDB's threads, which all databases of a process share.
pub(super) static BACKGROUND: LazyLock<Priority> = LazyLock::new(|| Priority::of("rocksdb:"));

/// The priority of some threads of this process.
pub(super) struct Priority {
    /// What their names begin with.
    name: &'static str,
    /// The nice value of everybody else; `None` where there would be no way back to it.
    normal: Option<i32>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    hurries: usize,
    /// Kept, so that they rise again where no file can be opened to find them.
    lowered: Vec<Pid>,
}

/// While there is one, the threads have the priority of everybody else.
#[must_use]
pub(super) struct PriorityGuard<'a>(&'a Priority);

impl Priority {
    fn of(name: &'static str) -> Self {
        let there_and_back = || {
            let normal = getpriority_process(None).ok()?;
            setpriority_process(None, normal + NICER).ok()?;
            setpriority_process(None, normal).ok().map(|()| normal)
        };
        let normal = aside("skiff-priority", there_and_back, || ()).ok().and_then(|(normal, ())| normal);
        Self { name, normal, state: Mutex::default() }
    }

    /// When the last hurry ends, the threads that are there by then stand back.
    pub(super) fn hurry(&self) -> PriorityGuard<'_> {
        let mut state = self.state.lock();
        state.hurries += 1;
        self.set(&std::mem::take(&mut state.lowered), 0);
        PriorityGuard(self)
    }

    /// Calls `wait`, and hurries once that has taken longer than `patience`.
    pub(super) fn hurry_after<T>(&self, patience: Duration, wait: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            let (_waits, ended) = channel::<()>();
            let clock =
                std::thread::Builder::new().name("skiff-priority".into()).spawn_scoped(scope, move || {
                    if ended.recv_timeout(patience) == Err(RecvTimeoutError::Timeout) {
                        let _hurry = self.hurry();
                        let _ = ended.recv();
                    }
                });
            let _hurry = clock.is_err().then(|| self.hurry());
            wait()
        })
    }

    fn set(&self, threads: &[Pid], nicer: i32) {
        let Some(normal) = self.normal else { return };
        // The number of one that has ended may be a stranger's by now.
        let is_there =
            |thread: &&Pid| fs::exists(format!("{TASKS}/{}", thread.as_raw_nonzero())).unwrap_or(false);
        for &thread in threads.iter().filter(is_there) {
            if let Err(error) = setpriority_process(Some(thread), normal + nicer) {
                tracing::warn!(%error, "failed to set the priority of flushes and compactions");
            }
        }
    }

    /// The oldest first.
    pub(super) fn threads(&self) -> impl Iterator<Item = Pid> {
        // The numbers in a /proc of another namespace would name strangers.
        let is_ours = |own: &PathBuf| own.to_str() == Some(&std::process::id().to_string());
        fs::read_link("/proc/self")
            .ok()
            .filter(is_ours)
            .and_then(|_| fs::read_dir(TASKS).ok())
            .into_iter()
            .flatten()
            .flatten()
            .filter(|task| {
                fs::read_to_string(task.path().join("comm")).is_ok_and(|name| name.starts_with(self.name))
            })
            .filter_map(|task| Pid::from_raw(task.file_name().to_str()?.parse().ok()?))
    }
}

impl Drop for PriorityGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.hurries -= 1;
        if state.hurries == 0 && self.0.normal.is_some() {
            state.lowered = self.0.threads().collect();
            self.0.set(&state.lowered, NICER);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use rustix::process::{Resource, getrlimit};
    use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    fn nice() -> i32 {
        getpriority_process(None).unwrap()
    }

    /// The nice value that this thread is to have when it stands back, by the rules of setpriority(2).
    fn low() -> i32 {
        let mut sets = capabilities(None).unwrap().effective;
        // Those of a user namespace do not count.
        if fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.contains(&u32::MAX.to_string())) {
            sets = CapabilitySet::empty();
        }
        let within_limit = getrlimit(Resource::Nice).current.is_none_or(|most| (20 - nice()) as u64 <= most);
        if sets.contains(CapabilitySet::SYS_NICE) || within_limit { (nice() + NICER).min(19) } else { nice() }
    }

    /// Runs a test on a thread of this name; the one that calls must stay as it is.
    fn on_thread(name: &'static str, test: impl FnOnce(&'static str) + Send) {
        let before = nice();
        aside(name, || test(name), || ()).unwrap();
        assert_eq!(nice(), before);
    }

    #[test]
    fn threads_stand_back_when_the_last_hurry_ends() {
        on_thread("test-hurries", |name| {
            let (normal, low, priority) = (nice(), low(), Priority::of(name));
            drop(priority.hurry());
            assert_eq!(nice(), low);
            let (first, second) = (priority.hurry(), priority.hurry());
            drop(first);
            assert_eq!(nice(), normal);
            drop(second);
            assert_eq!(nice(), low);
        });
    }

    #[test]
    fn nothing_is_lowered_that_could_not_rise_again() {
        on_thread("test-no-rights", |name| {
            let mut sets = capabilities(None).unwrap();
            sets.effective.remove(CapabilitySet::SYS_NICE);
            set_capabilities(None, sets).unwrap();
            let (normal, priority) = (nice(), Priority::of(name));
            drop(priority.hurry());
            let _hurry = priority.hurry();
            assert_eq!(nice(), normal);
        });
    }

    #[test]
    fn whoever_has_waited_long_hurries() {
        let priority = Priority::of("test-nobody");
        let hurries = || priority.state.lock().hurries;
        assert_eq!(priority.hurry_after(LONG, hurries), 0);
        let begun = Instant::now();
        priority.hurry_after(Duration::ZERO, || {
            while hurries() == 0 {
                assert!(begun.elapsed() < LONG, "it never hurries");
                std::thread::yield_now();
            }
        });
        assert_eq!(hurries(), 0);
    }
}
