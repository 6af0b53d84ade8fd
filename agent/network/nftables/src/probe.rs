//! Chooses between the host's nft and the bundled one.
//!
//! The host's is used whenever it works, however old. An older nft crashes on sets that a newer one has declared,
//! whichever table it is asked about, so the bundled one can break the host's own firewall.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::command::TIMEOUT;

/// What the rules of a node need at least; nft 0.9.8 has it all. It is checked, and never committed.
const BASELINE: &str = "add table ip skiff-probe
add map ip skiff-probe services { type ipv4_addr . inet_proto . inet_service : verdict; }
add set ip skiff-probe clients { type ipv4_addr; flags dynamic,timeout; }
add chain ip skiff-probe trial
add rule ip skiff-probe trial fib daddr type local ip daddr . meta l4proto . th dport vmap @services
add rule ip skiff-probe trial numgen random mod 2 0 update @clients { ip saddr timeout 1s }
add rule ip skiff-probe trial ct status dnat masquerade fully-random
";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The host's, unless it refuses rules that the bundled one accepts. Blocks.
pub(crate) fn choose(host: PathBuf, bundled: Option<PathBuf>) -> PathBuf {
    let is_better = |bundled: &PathBuf| {
        // Twice, in case both were failing for a moment.
        let host_fails = || accepts_baseline(&host) == Some(false);
        *bundled != host && host_fails() && accepts_baseline(bundled) == Some(true) && host_fails()
    };
    bundled.filter(is_better).unwrap_or(host)
}

/// `None` if it gives no answer in time.
fn accepts_baseline(nft: &Path) -> Option<bool> {
    let mut command = Command::new(nft);
    command
        .args(["--check", "-f", "-"])
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    let Ok(mut child) = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
    else {
        return Some(false);
    };
    // It fits into the pipe. One that does not read it exits with an error.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(BASELINE.as_bytes()));
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        if let Ok(Some(status)) = child.try_wait() {
            return Some(status.success());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let _ = child.kill().and_then(|()| child.wait());
    None
}
