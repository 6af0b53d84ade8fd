//! Process 1 of a node's container: it reaps the shims that containerd leaves to it. Upstream: `k3s init`.

use std::process::{Command, ExitCode};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::Error;

/// A shell's exit code for a process that a signal ended is this plus the signal's number.
const SIGNALLED: i32 = 128;

/// Runs the command, passes SIGTERM on to it, and returns its exit code.
pub(super) fn supervise(mut command: Command) -> Result<ExitCode, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(Error::system("start the runtime"))?.block_on(async {
        let listen = |kind| signal(kind).map_err(Error::system("install signal handlers"));
        let (mut terminate, mut child_ended) =
            (listen(SignalKind::terminate())?, listen(SignalKind::child())?);
        let skiff = Pid::from_child(&command.spawn().map_err(Error::system("start the node"))?);
        loop {
            tokio::select! {
                // If that fails, it has ended already.
                _ = terminate.recv() => drop(kill_process(skiff, Signal::TERM)),
                _ = child_ended.recv() => {}
            }
            while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
                if pid == skiff {
                    let code =
                        status.exit_status().or(status.terminating_signal().map(|signal| SIGNALLED + signal));
                    return Ok(code
                        .and_then(|code| u8::try_from(code).ok())
                        .map_or(ExitCode::FAILURE, ExitCode::from));
                }
            }
        }
    })
}
