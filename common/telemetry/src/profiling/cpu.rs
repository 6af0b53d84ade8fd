//! CPU profiles, sampled by a timer of the kernel.

use std::time::{Duration, SystemTime};

use pprof::ProfilerGuardBuilder;

use super::encode::{self, Profile, ValueType};

/// Samples in a second of CPU time, as with Go.
const FREQUENCY: i32 = 100;
/// Time between two samples of a thread, in nanoseconds.
const PERIOD: i64 = 1_000_000_000 / FREQUENCY as i64;
const CPU: ValueType = ("cpu", "nanoseconds");

/// Libraries that may hold the locks that unwinding takes are not sampled. Time in libc and in system calls is
/// therefore missing.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
fn profiler() -> Option<ProfilerGuardBuilder> {
    Some(ProfilerGuardBuilder::default().blocklist(&["libc", "libgcc", "pthread", "vdso"]))
}

/// Here pprof cannot leave those libraries out, and a sample could deadlock the process.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn profiler() -> Option<ProfilerGuardBuilder> {
    None
}

/// Samples the process for `time`; returns a gzipped profile.
///
/// # Errors
/// The architecture is not supported, the timer cannot be set, or the stacks cannot be read.
pub(super) async fn profile(time: Duration) -> Result<Vec<u8>, String> {
    let started = SystemTime::now();
    let guard = profiler()
        .ok_or("CPU profiles are supported on amd64 and arm64 only")?
        .frequency(FREQUENCY)
        .build()
        .map_err(|error| error.to_string())?;
    tokio::time::sleep(time).await;
    // Symbolization is slow.
    let work = move || {
        let report = guard.report().build().map_err(|error| error.to_string())?;
        drop(guard);
        let mut profile = Profile::new(started, time, &[("samples", "count"), CPU], (CPU, PERIOD));
        for (frames, count) in &report.data {
            let stack = frames.frames.iter().flatten().map(|symbol| encode::Frame {
                function: symbol.name(),
                file: symbol.filename().into_owned(),
                line: symbol.lineno(),
            });
            let count = i64::try_from(*count).unwrap_or(i64::MAX);
            profile.add(stack, vec![count, count.saturating_mul(PERIOD)], Some(&frames.thread_name));
        }
        profile.finish().map_err(|error| error.to_string())
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}
