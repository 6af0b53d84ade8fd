//! What processes cost, as the kernel tells.

use std::ops::{Add, Sub};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// Counters since a process began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Spent {
    /// Time on processors.
    pub(crate) cpu: Duration,
    /// Bytes it had the disk write.
    pub(crate) written: u64,
}

impl Add for Spent {
    type Output = Spent;

    fn add(self, other: Spent) -> Spent {
        Spent { cpu: self.cpu + other.cpu, written: self.written + other.written }
    }
}

impl Sub for Spent {
    type Output = Spent;

    fn sub(self, before: Spent) -> Spent {
        Spent {
            cpu: self.cpu.saturating_sub(before.cpu),
            written: self.written.saturating_sub(before.written),
        }
    }
}

/// Reads the counters of a process.
///
/// # Errors
/// A sentence with the file.
pub(crate) fn spent(pid: u32) -> Result<Spent, String> {
    let stat = read(pid, "stat")?;
    // The name before the last bracket may hold anything. Behind it comes field 3.
    let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse::<u64>().ok());
    let ticks = field(14).zip(field(15)).map(|(user, system)| user + system);
    let ticks = ticks.ok_or_else(|| format!("failed to parse /proc/{pid}/stat"))?;
    let a_second = rustix::param::clock_ticks_per_second().max(1);
    let written = number(&read(pid, "io")?, "write_bytes:").unwrap_or(0);
    Ok(Spent { cpu: Duration::from_secs_f64(ticks as f64 / a_second as f64), written })
}

/// Memory that a process holds, in bytes: now, and the most since [`forget_peak`].
///
/// # Errors
/// A sentence with the file.
pub(crate) fn memory(pid: u32) -> Result<(u64, u64), String> {
    let status = read(pid, "status")?;
    let kilobytes = |name| number(&status, name).map(|kilobytes| kilobytes << 10);
    let both = kilobytes("VmRSS:").zip(kilobytes("VmHWM:"));
    both.ok_or_else(|| format!("/proc/{pid}/status has no memory statistics"))
}

/// Lets the peak of a process's memory begin again.
///
/// # Errors
/// A sentence with the file.
pub(crate) fn forget_peak(pid: u32) -> Result<(), String> {
    let path = format!("/proc/{pid}/clear_refs");
    std::fs::write(&path, "5").map_err(|e| format!("{path}: {e}"))
}

/// Bytes that the files below a directory take on the disk. What goes while it is looked at counts for nothing.
///
/// # Errors
/// A sentence with the directory, where that itself cannot be read.
pub(crate) fn disk(dir: &Path) -> Result<u64, String> {
    /// What `stat` counts in.
    const BLOCK: u64 = 512;
    let entries = std::fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let sizes = entries.flatten().filter_map(|entry| match entry.metadata().ok()? {
        found if found.is_dir() => disk(&entry.path()).ok(),
        found => Some(found.blocks() * BLOCK),
    });
    Ok(sizes.sum())
}

pub(crate) fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn read(pid: u32, name: &str) -> Result<String, String> {
    let path = format!("/proc/{pid}/{name}");
    std::fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))
}

/// The number behind a name at the beginning of a line.
fn number(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_this_process_does_is_seen() {
        let pid = std::process::id();
        let before = spent(pid).unwrap();
        while spent(pid).unwrap().cpu == before.cpu {}
        assert!(spent(pid).unwrap().sub(before).cpu > Duration::ZERO);
        let (now, peak) = memory(pid).unwrap();
        assert!(now > 0 && peak > 0);
        assert!(spent(0).unwrap_err().contains("/proc/0"));
    }
}
