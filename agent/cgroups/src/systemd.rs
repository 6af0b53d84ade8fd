//! Transient slices, through `busctl`. Upstream: the systemd manager of opencontainers/cgroups.
//!
//! Limits are set as properties of the unit, since systemd writes those to the cgroup again at each reload.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::Error;
use crate::limits::{Limits, QUOTA_PERIOD, positive};
use crate::name::CgroupName;

/// For a call, and for the job that starts a slice.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const MANAGER: [&str; 3] =
    ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];

/// One percent of a CPU.
const QUOTA_STEP: u64 = QUOTA_PERIOD.unsigned_abs() / 100;

/// A failed call. `busctl` prints the message of a D-Bus error, but not its name.
enum CallError {
    NoSuchUnit(Error),
    Other(Error),
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Error {
        let (CallError::NoSuchUnit(error) | CallError::Other(error)) = error;
        error
    }
}

#[derive(Debug)]
pub(crate) struct Systemd {
    busctl: PathBuf,
    /// What each slice was last given, to start no process where nothing changed.
    applied: Mutex<HashMap<CgroupName, Limits>>,
}

impl Systemd {
    pub(crate) fn new(busctl: PathBuf) -> Self {
        Self { busctl, applied: Mutex::default() }
    }

    /// Starts or updates a slice. `dir` is there once it is active.
    pub(crate) fn ensure(
        &self,
        name: &CgroupName,
        limits: &Limits,
        v2: bool,
        dir: &Path,
    ) -> Result<(), Error> {
        let is_active = dir.exists();
        if is_active && self.applied.lock().get(name) == Some(limits) {
            return Ok(());
        }
        self.forget(name);
        let unit = name.slice();
        let mut properties = properties(limits, v2);
        let update = format!("true {}", array(&properties));
        let set_properties = || self.call("SetUnitProperties", "sba(sv)", &unit, &update);
        if is_active {
            set_properties()?;
        } else {
            // Pods are not stopped ahead of the rest when the machine shuts down.
            properties.push("DefaultDependencies b false".to_owned());
            let arguments = format!("replace {} 0", array(&properties));
            if let Err(error) = self.call("StartTransientUnit", "ssa(sv)a(sa(sv))", &unit, &arguments) {
                // A unit that is loaded already, though inactive, cannot be made transient.
                set_properties().map_err(|_| error)?;
                self.call("StartUnit", "ss", &unit, "replace")?;
            }
            wait_for(dir, &unit)?;
        }
        self.applied.lock().insert(name.clone(), limits.clone());
        Ok(())
    }

    /// Queues the job that stops a slice and the scopes in it.
    pub(crate) fn stop(&self, name: &CgroupName) -> Result<(), Error> {
        match self.call("StopUnit", "ss", &name.slice(), "replace") {
            Ok(()) | Err(CallError::NoSuchUnit(_)) => Ok(()),
            Err(CallError::Other(error)) => Err(error),
        }
    }

    pub(crate) fn forget(&self, name: &CgroupName) {
        self.applied.lock().remove(name);
    }

    /// `arguments` follow the unit, and are words and numbers of our own.
    fn call(
        &self,
        method: &'static str,
        signature: &str,
        unit: &str,
        arguments: &str,
    ) -> Result<(), CallError> {
        let output = Command::new(&self.busctl)
            .args(["--system", &format!("--timeout={}", TIMEOUT.as_secs()), "call", "--"])
            .args(MANAGER)
            .args([method, signature, unit])
            .args(arguments.split(' '))
            // It would report its failures there, as if it were the service.
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .output();
        let message = match output {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status),
            Err(error) => format!("cannot run {}: {error}", self.busctl.display()),
        };
        let kind = if message.contains("not loaded") { CallError::NoSuchUnit } else { CallError::Other };
        Err(kind(Error::Systemd { method, unit: unit.to_owned(), message }))
    }
}

/// Rounds the CPU quota up to whole percent, which is what systemd keeps over a reload.
///
/// runc does so for containers, and cgroup v1 refuses a container's quota that is above its pod's.
pub(crate) fn rounded(limits: &Limits) -> Limits {
    let quota = positive(limits.cpu_quota).and_then(|quota| quota.checked_next_multiple_of(QUOTA_STEP));
    Limits { cpu_quota: quota.and_then(|quota| quota.try_into().ok()), ..limits.clone() }
}

/// Each as `busctl` takes it: name, type and value.
fn properties(limits: &Limits, v2: bool) -> Vec<String> {
    let per_second = positive(limits.cpu_quota)
        .and_then(|quota| quota.checked_mul(1_000_000 / QUOTA_PERIOD.unsigned_abs()));
    let numbers = [
        if v2 { ("CPUWeight", Some(limits.v2_weight())) } else { ("CPUShares", Some(limits.v1_shares())) },
        ("CPUQuotaPerSecUSec", per_second),
        (if v2 { "MemoryMax" } else { "MemoryLimit" }, positive(limits.memory)),
        ("TasksMax", positive(limits.pids)),
    ];
    let accounting = ["CPU", "Memory", "Tasks"].map(|resource| format!("{resource}Accounting b true"));
    let numbers = numbers.map(|(name, value)| format!("{name} t {}", value.unwrap_or(u64::MAX)));
    accounting.into_iter().chain(numbers).collect()
}

fn array(items: &[String]) -> String {
    format!("{} {}", items.len(), items.join(" "))
}

fn wait_for(dir: &Path, unit: &str) -> Result<(), Error> {
    let deadline = Instant::now() + TIMEOUT;
    while !dir.exists() {
        if Instant::now() > deadline {
            let message = format!("{} did not appear within {TIMEOUT:?}", dir.display());
            return Err(Error::Systemd { method: "the start", unit: unit.to_owned(), message });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
