use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::error::Error;
use super::health::Reporter;
use super::shared::Shared;
use crate::disk::{Disk, DiskFile};

const READY_PREFIX: &str = "spare-";
const UNFINISHED_PREFIX: &str = "new-";
/// Zeros are written in pieces of this size, each synced, so that preparing a
/// spare does not hold up the log's own syncs for long.
const ZERO_PIECE_BYTES: usize = 4 << 20;
/// While requests are served the pieces are smaller, with a rest behind each: some 25 MiB a second.
const GENTLE: (usize, Duration) = (1 << 20, Duration::from_millis(40));

/// Segment files ready to be used: written in full, durable, without a header
/// that counts.
///
/// A thread keeps one ready at any time. When it cannot, the disk is full (or
/// failing) and says so while the segment in use still has room.
pub(super) struct Spares {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: u64,
    limit: usize,
    /// Bytes left in the segment in use.
    room: AtomicU64,
    pool: Mutex<Pool>,
    wake: Condvar,
}

struct Pool {
    ready: Vec<PathBuf>,
    next: u64,
    closed: bool,
}

impl Spares {
    /// The spares found in the directory; unfinished ones are removed.
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path, bytes: u64, limit: usize) -> Result<Self, Error> {
        let mut pool = Pool { ready: Vec::new(), next: 1, closed: false };
        let mut names = disk.list(dir).map_err(Error::io("list", dir))?;
        names.sort();
        for name in names {
            let number = name.strip_prefix(READY_PREFIX).or_else(|| name.strip_prefix(UNFINISHED_PREFIX));
            let Some(number) = number.and_then(|hex| u64::from_str_radix(hex, 16).ok()) else { continue };
            let path = dir.join(&name);
            pool.next = pool.next.max(number + 1);
            let whole = || -> io::Result<bool> { Ok(disk.open(&path)?.len()? == bytes) };
            let keep = name.starts_with(READY_PREFIX)
                && pool.ready.len() < limit
                && whole().map_err(Error::io("open", &path))?;
            if keep {
                pool.ready.push(path);
            } else {
                disk.remove(&path).map_err(Error::io("remove", &path))?;
            }
        }
        let dir = dir.to_path_buf();
        Ok(Self {
            disk,
            dir,
            bytes,
            limit,
            room: AtomicU64::new(0),
            pool: Mutex::new(pool),
            wake: Condvar::new(),
        })
    }

    /// A spare to use, prepared now where none is ready. It stays under its
    /// spare name until the caller renames it.
    pub(super) fn take(&self) -> io::Result<PathBuf> {
        let ready = self.pool.lock().ready.pop();
        self.note_room(if ready.is_some() { self.bytes } else { 0 });
        self.wake.notify_all();
        match ready {
            Some(path) => Ok(path),
            None => self.prepare(false),
        }
    }

    /// Tells how many bytes are left in the segment in use.
    pub(super) fn note_room(&self, bytes: u64) {
        self.room.store(bytes, Ordering::Relaxed);
    }

    /// Puts a segment no longer needed back, or removes it where there are
    /// enough. The caller syncs the directory before anything is written.
    pub(super) fn recycle(&self, path: &Path, reusable: bool) -> io::Result<Option<PathBuf>> {
        let number = {
            let mut pool = self.pool.lock();
            if !reusable || pool.ready.len() >= self.limit {
                drop(pool);
                self.disk.remove(path)?;
                return Ok(None);
            }
            pool.number()
        };
        let spare = self.path(READY_PREFIX, number);
        self.disk.rename(path, &spare)?;
        Ok(Some(spare))
    }

    /// Makes recycled files available, after their names are durable.
    pub(super) fn add(&self, paths: Vec<PathBuf>) {
        self.pool.lock().ready.extend(paths);
    }

    fn path(&self, prefix: &str, number: u64) -> PathBuf {
        self.dir.join(format!("{prefix}{number:016x}"))
    }

    fn prepare(&self, gently: bool) -> io::Result<PathBuf> {
        let number = self.pool.lock().number();
        let path = self.path(UNFINISHED_PREFIX, number);
        let spare = self.path(READY_PREFIX, number);
        let made = self.disk.create(&path).and_then(|file| match gently {
            true => self.zero_gently(&*file, || _ = self.sleep(GENTLE.1)),
            false => write_zeros(&*file, 0, self.bytes),
        });
        let made = made.and_then(|()| self.disk.rename(&path, &spare));
        if let Err(error) = made {
            // Give back what it took: it may be all the room there is.
            let _ = self.disk.remove(&path);
            return Err(error);
        }
        Ok(spare)
    }

    /// Rests only while it is twice as far as the writer, so as to be done when half of the segment in use is left.
    fn zero_gently(&self, file: &dyn DiskFile, mut rest: impl FnMut()) -> io::Result<()> {
        (0..self.bytes).step_by(GENTLE.0).try_for_each(|at| {
            if at > 2 * self.bytes.saturating_sub(self.room.load(Ordering::Relaxed)) {
                rest();
            }
            write_zeros(file, at, self.bytes.min(at + GENTLE.0 as u64))
        })
    }

    /// Keeps one spare ready until [`Spares::close`]; runs on its own thread.
    pub(super) fn run(&self, shared: &Shared) {
        let (mut pause, mut failed) = (shared.options.retry_min, false);
        loop {
            // Not at the start, nor after a failure: whether the disk has room must be known soon then.
            let mut gently = false;
            {
                let mut pool = self.pool.lock();
                // A purged segment that has come meanwhile does not tell that a fault is over.
                while !pool.closed && !pool.ready.is_empty() && !failed {
                    gently = true;
                    self.wake.wait(&mut pool);
                }
                if pool.closed {
                    return;
                }
            }
            let prepared = self.prepare(gently);
            failed = prepared.is_err();
            match prepared {
                Ok(path) => {
                    self.keep(path);
                    shared.health.report(Reporter::Spares, None);
                    pause = shared.options.retry_min;
                }
                Err(error) => {
                    shared.health.report(Reporter::Spares, Some((&self.dir, &error)));
                    tracing::warn!(%error, dir = %self.dir.display(), "failed to preallocate a log segment");
                    if self.sleep(pause) {
                        return;
                    }
                    pause = (pause * 2).min(shared.options.retry_max);
                }
            }
        }
    }

    /// Takes in a new spare, unless purged segments have made it needless meanwhile.
    fn keep(&self, spare: PathBuf) {
        let enough = self.pool.lock().ready.len() >= self.limit;
        if !enough || self.disk.remove(&spare).is_err() {
            self.pool.lock().ready.push(spare);
        }
    }

    /// Waits; returns whether closed.
    fn sleep(&self, duration: Duration) -> bool {
        let deadline = Instant::now() + duration;
        let mut pool = self.pool.lock();
        while !pool.closed {
            if self.wake.wait_until(&mut pool, deadline).timed_out() {
                break;
            }
        }
        pool.closed
    }

    pub(super) fn close(&self) {
        self.pool.lock().closed = true;
        self.wake.notify_all();
    }
}

impl Pool {
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }
}

/// Writes zeros over `from..to` and makes them durable.
pub(super) fn write_zeros(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let n = (to - at).min(ZERO_PIECE_BYTES as u64);
        file.zero(at, n as usize)?;
        file.sync()?;
        at += n;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    const PIECE: u64 = GENTLE.0 as u64;

    #[test]
    fn zeroing_rests_only_while_it_is_well_ahead_of_the_writer() {
        let (dir, bytes) = (tempfile::tempdir().unwrap(), 4 * PIECE + 512);
        let spares = Spares::open(Arc::new(RealDisk), dir.path(), bytes, 1).unwrap();
        for (used, expected) in [(0, &[1, 2, 3, 4][..]), (PIECE, &[3, 4]), (bytes / 2, &[])] {
            let (file, mut rests) = (RealDisk.create(&dir.path().join("file")).unwrap(), Vec::new());
            spares.note_room(bytes - used);
            spares.zero_gently(&*file, || rests.push(file.len().unwrap() / PIECE)).unwrap();
            assert_eq!((&rests[..], file.len().unwrap()), (expected, bytes));
        }
    }

    #[test]
    fn a_spare_too_many_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let spares = Spares::open(Arc::new(RealDisk), dir.path(), 4096, 2).unwrap();
        (0..3).for_each(|_| spares.keep(spares.prepare(true).unwrap()));
        assert_eq!(RealDisk.list(dir.path()).unwrap().len(), 2);
    }
}
