//! Figures of the machine and of this process, from `/proc`. Everything here blocks.
//!
//! Upstream: cAdvisor's `machine` package, and `pkg/kubelet/stats/pidlimit`.

use std::io::ErrorKind;

use skiff_cgroups::Usage;
use skiff_kube::jiff::{SignedDuration, Timestamp};

use crate::{Error, InterfaceStats, Level, Machine};

fn read<T>(path: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, Error> {
    let bytes = std::fs::read(path).map_err(|error| Error::read(path, error))?;
    parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| Error::read(path, ErrorKind::InvalidData))
}

/// The number after a key at the start of a line.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

/// The machine's memory, in bytes.
///
/// # Errors
/// `/proc/meminfo` cannot be read.
pub fn memory_capacity() -> Result<u64, Error> {
    read("/proc/meminfo", |text| field(text, "MemTotal:")?.checked_mul(1024))
}

/// The machine's swap, in bytes.
///
/// # Errors
/// `/proc/meminfo` cannot be read.
pub fn swap() -> Result<Level, Error> {
    read("/proc/meminfo", |text| {
        let bytes = |key| field(text, key)?.checked_mul(1024);
        Some(Level { capacity: bytes("SwapTotal:")?, available: bytes("SwapFree:")? })
    })
}

pub(crate) fn machine() -> Result<Machine, Error> {
    let memory_bytes = memory_capacity()?;
    read("/proc/stat", |text| {
        let is_core = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
        let boot_time = Timestamp::from_second(field(text, "btime ")?.try_into().ok()?).ok()?;
        Some(Machine { cores: text.lines().filter(is_core).count() as u64, memory_bytes, boot_time })
    })
}

/// Threads take process IDs too, so the lower of both limits counts.
pub(crate) fn pids() -> Result<Level, Error> {
    let limit = |path| read(path, |text| text.trim().parse::<u64>().ok());
    let capacity =
        limit("/proc/sys/kernel/pid_max")?.min(limit("/proc/sys/kernel/threads-max").unwrap_or(u64::MAX));
    let used = read("/proc/loadavg", |text| text.split_whitespace().nth(3)?.split_once('/')?.1.parse().ok())?;
    Ok(Level { capacity, available: capacity.saturating_sub(used) })
}

/// The host's interfaces, without loopback and the ends of pods' veth pairs.
pub(crate) fn interfaces() -> Result<Vec<InterfaceStats>, Error> {
    read("/proc/net/dev", |text| Some(text.lines().filter_map(interface).collect()))
}

fn interface(line: &str) -> Option<InterfaceStats> {
    let (name, figures) = line.trim_start().rsplit_once(':')?;
    let figure = |column| figures.split_whitespace().nth(column)?.parse().ok();
    (name != "lo" && !name.starts_with("veth")).then(|| InterfaceStats {
        name: name.to_owned(),
        rx_bytes: figure(0),
        rx_errors: figure(2),
        tx_bytes: figure(8),
        tx_errors: figure(10),
    })
}

/// When this process started, and what it uses.
pub(crate) fn own_usage(boot_time: Timestamp) -> Result<(Timestamp, Usage), Error> {
    let tick = 1_000_000_000 / rustix::param::clock_ticks_per_second().max(1);
    let (resident, anonymous) = read("/proc/self/status", |text| {
        Some((field(text, "VmRSS:")? * 1024, field(text, "RssAnon:")? * 1024))
    })?;
    read("/proc/self/stat", |text| {
        // Numbered as in proc(5). The second field is the program's name, which may hold anything.
        let fields = text.rsplit_once(')')?.1;
        let number = |n: usize| fields.split_whitespace().nth(n - 3)?.parse::<u64>().ok();
        let since_boot = SignedDuration::from_nanos(number(22)?.checked_mul(tick)?.try_into().ok()?);
        let usage = Usage {
            cpu_nanos: (number(14)? + number(15)?) * tick,
            memory_bytes: resident,
            working_set_bytes: resident,
            rss_bytes: anonymous,
            page_faults: number(10)? + number(12)?,
            major_page_faults: number(12)?,
        };
        Some((boot_time.checked_add(since_boot).ok()?, usage))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_read_by_column() {
        let text = "Inter-|   Receive |  Transmit\n face |bytes packets\n    lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  \
                    eth0:1000 2 3 4 5 6 7 8 9000 10 11 12 13 14 15 16\nveth12: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n";
        let expected = InterfaceStats {
            name: "eth0".into(),
            rx_bytes: Some(1000),
            rx_errors: Some(3),
            tx_bytes: Some(9000),
            tx_errors: Some(11),
        };
        assert_eq!(text.lines().filter_map(interface).collect::<Vec<_>>(), [expected]);
    }

    #[test]
    fn this_process_fits_into_its_machine() {
        let machine = machine().unwrap();
        let (started, usage) = own_usage(machine.boot_time).unwrap();
        assert!(machine.boot_time <= started && started.as_second() <= Timestamp::now().as_second() + 1);
        assert!(0 < usage.rss_bytes && usage.rss_bytes <= usage.memory_bytes);
        assert!(usage.memory_bytes < machine.memory_bytes);
        let pids = pids().unwrap();
        assert!(0 < pids.available && pids.available < pids.capacity);
    }
}
