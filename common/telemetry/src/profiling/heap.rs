//! Heap profiles, sampled by jemalloc.
//!
//! Once activated, jemalloc records the stack of about one allocation per 512 KiB. It dumps them as text to a
//! file, here a memfd; `dump` parses the text, and the addresses are resolved with the program's symbols.
//!
//! What RocksDB allocates is not seen: C++ has its own allocator.

use std::collections::HashMap;
use std::ffi::c_void;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use tikv_jemalloc_ctl::{Access, AsName};

use super::dump::{self, Dump};
use super::encode::{Frame, Profile, ValueType};

/// Maximum size of a dump that is read; a stack takes a few hundred bytes.
const MAX_DUMP: u64 = 256 << 20;

/// The profile's `drop_frames`: pprof hides these allocator functions and their callees.
const OWN_FRAMES: &str =
    r"_rjem_.*|.*__rust_(alloc|realloc|alloc_zeroed)|.*tikv_jemallocator.*|<?alloc::(alloc|raw_vec)::.*";

const SAMPLE_TYPES: [ValueType; 4] = [
    ("alloc_objects", "count"),
    ("alloc_space", "bytes"),
    ("inuse_objects", "count"),
    ("inuse_space", "bytes"),
];

/// The dump file; created by [`start`].
static TARGET: OnceLock<Result<Target, String>> = OnceLock::new();

/// A file in memory, and the path under which the allocator opens it.
struct Target {
    file: Mutex<File>,
    /// NUL-terminated; jemalloc's interface requires a static lifetime.
    path: &'static str,
    started: SystemTime,
}

/// The profile's `default_sample_type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DefaultSample {
    /// Live allocations.
    InUse,
    /// All allocations since startup.
    Allocated,
}

/// Activates sampling, once per process.
pub(super) fn start() {
    if let Err(problem) = TARGET.get_or_init(begin) {
        tracing::warn!(problem, "heap profiling is unavailable");
    }
}

fn begin() -> Result<Target, String> {
    let error = |what: &str, error: &dyn std::fmt::Display| format!("{what}: {error}");
    let enabled: bool =
        "opt.prof\0".name().read().map_err(|e| error("jemalloc was built without profiling", &e))?;
    if !enabled {
        return Err("jemalloc was built without its profiling options (.cargo/config.toml in the sources); \
                    start with the environment variable _RJEM_MALLOC_CONF=prof:true,prof_accum:true"
            .to_owned());
    }
    let file = memfd_create("heap-profile", MemfdFlags::CLOEXEC)
        .map_err(|e| error("failed to create a memfd", &e))?;
    let path = format!("/proc/self/fd/{}\0", file.as_raw_fd());
    "prof.active\0".name().write(true).map_err(|e| error("failed to activate jemalloc's sampling", &e))?;
    Ok(Target { file: Mutex::new(File::from(file)), path: path.leak(), started: SystemTime::now() })
}

/// The current heap profile, gzipped.
///
/// # Errors
/// Sampling is not active, or the dump cannot be parsed.
pub(super) fn profile(default_sample: DefaultSample) -> Result<Vec<u8>, String> {
    let target = TARGET.get().ok_or("heap profiling was not started")?.as_ref().map_err(Clone::clone)?;
    let text = target.dump()?;
    let encoded = encode(&dump::parse(&text)?, default_sample, target.started);
    // The cache would dominate the next profile.
    backtrace::clear_symbol_cache();
    encoded.map_err(|error| error.to_string())
}

impl Target {
    fn dump(&self) -> Result<String, String> {
        let mut file = self.file.lock();
        "prof.dump\0"
            .name()
            .write(self.path)
            .map_err(|e| format!("jemalloc failed to dump the profile: {e}"))?;
        let mut text = Vec::new();
        file.seek(SeekFrom::Start(0))
            .and_then(|_| Read::by_ref(&mut *file).take(MAX_DUMP).read_to_end(&mut text))
            .and_then(|_| file.set_len(0))
            .map_err(|e| format!("failed to read jemalloc's profile: {e}"))?;
        // Only the paths of mapped files can be invalid UTF-8.
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

fn encode(dump: &Dump, default_sample: DefaultSample, started: SystemTime) -> std::io::Result<Vec<u8>> {
    let time = started.elapsed().unwrap_or(Duration::ZERO);
    let period = i64::try_from(dump.interval).unwrap_or(i64::MAX);
    let mut profile = Profile::new(SystemTime::now(), time, &SAMPLE_TYPES, (("space", "bytes"), period));
    profile.drop_frames(OWN_FRAMES);
    profile.default_sample_type(match default_sample {
        DefaultSample::InUse => "inuse_space",
        DefaultSample::Allocated => "alloc_space",
    });
    let mut names: HashMap<u64, Vec<Frame>> = HashMap::new();
    for stack in &dump.stacks {
        for address in &stack.addresses {
            names.entry(*address).or_insert_with(|| frames(*address));
        }
        let frames = stack.addresses.iter().flat_map(|address| names[address].iter().cloned());
        let (ever, now) = (stack.ever.scaled(dump.interval), stack.now.scaled(dump.interval));
        profile.add(frames, vec![ever.count, ever.bytes, now.count, now.bytes], None);
    }
    profile.finish()
}

/// The frames at a return address, innermost first.
fn frames(address: u64) -> Vec<Frame> {
    let mut frames = Vec::new();
    // The call instruction precedes the return address.
    let at = address.saturating_sub(1) as usize as *mut c_void;
    backtrace::resolve(at, |symbol| {
        let file = symbol.filename().map(|path| path.display().to_string());
        frames.push(Frame {
            function: symbol.name().map_or_else(|| format!("{address:#x}"), |name| format!("{name:#}")),
            file: file.unwrap_or_default(),
            line: symbol.lineno().unwrap_or(0),
        });
    });
    if frames.is_empty() {
        frames.push(Frame { function: format!("{address:#x}"), file: String::new(), line: 0 });
    }
    frames
}
