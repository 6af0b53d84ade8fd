//! What a cgroup uses. Upstream: cAdvisor's container/libcontainer.

use std::path::Path;

use crate::hierarchy::Layout;
use crate::{Error, files};

/// CPU and memory used by a cgroup and all below it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since the cgroup was created.
    pub cpu_nanos: u64,
    /// All memory, the page cache included.
    pub memory_bytes: u64,
    /// All memory but for inactive file pages. Eviction goes by this.
    pub working_set_bytes: u64,
    /// Anonymous memory.
    pub rss_bytes: u64,
    /// Page faults since the cgroup was created.
    pub page_faults: u64,
    /// Those of them that needed I/O.
    pub major_page_faults: u64,
}

pub(crate) fn read(layout: &Layout, path: &Path) -> Result<Usage, Error> {
    let (cpu, memory) = (layout.cpu_accounting_dir(path), layout.memory_dir(path));
    let stat = keyed(memory.join("memory.stat"))?;
    let (cpu_nanos, memory_bytes, [inactive_file, rss, faults, major_faults]) = if layout.is_v2() {
        let current = match files::number(&memory.join("memory.current")) {
            // The machine's root cgroup has no such file.
            Err(error) if error.is_not_found() && path.as_os_str().is_empty() => {
                stat("anon")?.saturating_add(stat("file")?)
            }
            result => result?,
        };
        let micros = keyed(cpu.join("cpu.stat"))?("usage_usec")?;
        (micros.saturating_mul(1000), current, ["inactive_file", "anon", "pgfault", "pgmajfault"])
    } else {
        (
            files::number(&cpu.join("cpuacct.usage"))?,
            files::number(&memory.join("memory.usage_in_bytes"))?,
            ["total_inactive_file", "total_rss", "total_pgfault", "total_pgmajfault"],
        )
    };
    Ok(Usage {
        cpu_nanos,
        memory_bytes,
        working_set_bytes: memory_bytes.saturating_sub(stat(inactive_file)?),
        rss_bytes: stat(rss)?,
        page_faults: stat(faults)?,
        major_page_faults: stat(major_faults)?,
    })
}

/// Reads a file of `key value` lines, and gives a function that looks up a key.
fn keyed(file: std::path::PathBuf) -> Result<impl Fn(&str) -> Result<u64, Error>, Error> {
    let text = files::read(&file)?;
    Ok(move |key: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        files::parse(value.unwrap_or_default(), &file)
    })
}
