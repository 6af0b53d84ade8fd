//! Makes jemalloc return freed memory to the kernel. Go's counterpart is the scavenger.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use skiff_kube::memory;
use tikv_jemalloc_ctl::{Access, AsName, Result, arenas, background_thread, max_background_threads};

/// Freed memory is returned at once while the process uses more than this fraction of what it has.
const PRESSURE_DIVISOR: u64 = 4;
/// About the most that a process allocates in a second, from which follows how often its use is read.
const BYTES_PER_SECOND: f64 = 500e6;
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// After work on a very large object, freed memory is returned this often for so long.
const EAGER_INTERVAL: Duration = Duration::from_millis(20);
const EAGER_PERIOD: Duration = Duration::from_secs(3);

/// The time of the last such work, and the signal for the purging thread.
static LARGE_WORK: (Mutex<Option<Instant>>, Condvar) = (Mutex::new(None), Condvar::new());

/// Starts a thread of jemalloc that returns freed memory within seconds. Without it an arena does so only while it is
/// in use, and one whose threads are idle keeps what they freed last, such as scrypt's 32 MiB.
pub(crate) fn purge_in_background() -> Result<()> {
    max_background_threads::write(1)?;
    background_thread::write(true)
}

/// Starts a thread that does not wait those seconds when memory is short. Each arena keeps what the last large request
/// on it has freed, which together is many times what the budgets allow.
pub(crate) fn purge_under_pressure() -> std::io::Result<()> {
    let run = || {
        loop {
            let headroom =
                (memory::limit() / PRESSURE_DIVISOR).saturating_sub(anonymous_bytes().unwrap_or(0));
            let is_eager = |last: &Option<Instant>| last.is_some_and(|at| at.elapsed() < EAGER_PERIOD);
            if headroom == 0 || is_eager(&LARGE_WORK.0.lock()) {
                purge_all();
            }
            let mut last = LARGE_WORK.0.lock();
            let interval = match is_eager(&last) {
                true => EAGER_INTERVAL,
                false => Duration::from_secs_f64(headroom as f64 / BYTES_PER_SECOND)
                    .clamp(MIN_INTERVAL, MAX_INTERVAL),
            };
            LARGE_WORK.1.wait_for(&mut last, interval);
        }
    };
    std::thread::Builder::new().name("skiff-purge".to_owned()).spawn(run).map(drop)
}

/// Returns freed memory now and for a while. The watchers of a very large object decode it next, each in its own arena.
pub(crate) fn purge_eagerly() {
    purge_all();
    *LARGE_WORK.0.lock() = Some(Instant::now());
    LARGE_WORK.1.notify_one();
}

/// Returns the freed memory of all arenas now, unless another thread is doing so.
fn purge_all() {
    // Two at once could each restore the other's decay time of zero.
    static PURGING: Mutex<()> = Mutex::new(());
    if let Some(_purging) = PURGING.try_lock() {
        // An arena that no thread has used yet has no settings.
        (0..arenas::narenas::read().unwrap_or(0)).for_each(|arena| _ = purge(arena));
    }
}

fn anonymous_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib: u64 = status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

/// A decay time of zero purges an arena; `arena.N.purge` itself has no safe interface.
fn purge(arena: u32) -> Result<()> {
    let key = format!("arena.{arena}.dirty_decay_ms\0");
    let setting = key.as_str().name();
    let decay: isize = setting.read()?;
    setting.write(0_isize)?;
    setting.write(decay)
}
