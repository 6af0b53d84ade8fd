//! Runs the host's mount, blkid, mkfs and fsck, without a shell. Everything here blocks.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

use super::{Cancel, MountOptions};
use crate::VolumeError;

/// After this time, a program that is safe to interrupt is killed.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);
/// The bytes of a program's output that are read.
const MAX_OUTPUT: usize = 2048;
/// Searched after `PATH`, which may lack them.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) struct Program {
    name: String,
    command: Command,
}

pub(super) struct Output {
    program: String,
    pub(super) status: ExitStatus,
    /// Standard output and error together, trimmed.
    pub(super) text: String,
}

impl Program {
    pub(super) fn new(name: &str) -> Self {
        let mut path = std::env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or(SYSTEM_PATH.into());
        path.push(format!(":{SYSTEM_PATH}"));
        let mut command = Command::new(name);
        command.env_clear().env("PATH", path).stdin(Stdio::null()).process_group(0);
        Self { name: name.to_owned(), command }
    }

    pub(super) fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.command.args(args);
        self
    }

    /// Kills it, and its helpers, when it is cancelled or takes too long.
    pub(super) fn run(self, cancel: &Cancel) -> Result<Output, VolumeError> {
        let deadline = Instant::now() + TIMEOUT;
        self.run_with(|child| {
            loop {
                if let Some(status) = child.try_wait()? {
                    return Ok(status);
                }
                if cancel.check().is_err() || Instant::now() > deadline {
                    kill_process_group(Pid::from_child(child), Signal::KILL)?;
                    child.wait()?;
                    return Err(io::Error::new(
                        io::ErrorKind::TimedOut,
                        format!("no answer within {TIMEOUT:?}"),
                    ));
                }
                std::thread::sleep(POLL);
            }
        })
    }

    /// For one that writes to a device. It inherits `lock`, which so outlasts a kubelet that is killed meanwhile.
    pub(super) fn run_to_end(mut self, lock: &File) -> Result<Output, VolumeError> {
        let inherited =
            lock.try_clone().map_err(|source| VolumeError::Run { program: self.name.clone(), source })?;
        self.command.stdin(inherited);
        self.run_with(Child::wait)
    }

    fn run_with(
        mut self,
        wait: impl FnOnce(&mut Child) -> io::Result<ExitStatus>,
    ) -> Result<Output, VolumeError> {
        let run = || {
            // A pipe could fill up, be kept open by a daemon, or kill the program once the kubelet is gone.
            let log = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
            let status = wait(&mut self.command.stdout(log.try_clone()?).stderr(log.try_clone()?).spawn()?)?;
            let mut text = [0; MAX_OUTPUT];
            let length = log.read_at(&mut text, 0)?;
            Ok((status, String::from_utf8_lossy(&text[..length]).trim().to_owned()))
        };
        match run() {
            Ok((status, text)) => Ok(Output { program: self.name, status, text }),
            Err(source) => Err(VolumeError::Run { program: self.name, source }),
        }
    }
}

impl Output {
    pub(super) fn success(self) -> Result<(), VolumeError> {
        if self.status.success() { Ok(()) } else { Err(self.into_error()) }
    }

    pub(super) fn into_error(self) -> VolumeError {
        VolumeError::Program { program: self.program, status: self.status, output: self.text }
    }
}

pub(super) fn mount(
    fs_type: &str,
    source: &OsStr,
    target: &Path,
    options: &MountOptions,
    read_only: bool,
    cancel: &Cancel,
) -> Result<(), VolumeError> {
    let mut mount = Program::new("mount").args(["-t", fs_type]);
    if options.each().next().is_some() {
        mount = mount.args(["-o", &options.each().collect::<Vec<_>>().join(",")]);
    }
    // Without -w, mount(8) falls back to read-only and reports success.
    let writable = !read_only && options.each().all(|option| option != "ro");
    mount
        .args([if writable { "-w" } else { "-r" }, "--"])
        .args([source, target.as_os_str()])
        .run(cancel)?
        .success()
}
