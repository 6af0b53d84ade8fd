//! One server process.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use skiff_store::pb::etcdserverpb as pb;

use super::peer::{Peer, Place};
use super::syncs;
use crate::client::{Access, Address, Connection, Method};

/// How long a server may take to start or to end.
const SERVER_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(2);
/// Lines of a server's log that tell why it failed.
const TOLD_LINES: usize = 5;

/// A server; it is killed when this is dropped.
pub(super) struct Server {
    peer: Peer,
    pub(super) place: Place,
    /// Of its next start.
    pub(super) arguments: Vec<String>,
    /// Its calls that have the disk write are noted.
    traced: bool,
    child: Option<Child>,
}

impl Server {
    /// One that is not started yet.
    pub(super) fn new(peer: &Peer, place: &Place, cluster: &[Place], traced: bool) -> Self {
        let arguments = peer.arguments(place, cluster);
        Self { peer: peer.clone(), place: place.clone(), arguments, traced, child: None }
    }

    /// Starts the process; it may not answer yet.
    pub(super) fn start(&mut self) -> Result<(), String> {
        let dir = &self.place.dir;
        let at = |e: std::io::Error| format!("{}: {e}", dir.display());
        std::fs::create_dir_all(dir).map_err(at)?;
        let log = File::options().create(true).append(true).open(self.log()).map_err(at)?;
        let binary = &self.peer.binary;
        let mut command = match self.traced {
            true => syncs::traced(binary, &self.trace()),
            false => Command::new(binary),
        };
        // What is set for the etcd of this machine is none of this one's business.
        for (name, _) in std::env::vars_os() {
            if ["ETCD_", "KINE_", "SKIFF_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.args(&self.arguments).current_dir(dir).stdin(Stdio::null());
        command.stdout(log.try_clone().map_err(at)?).stderr(log);
        let child = command.spawn().map_err(|e| format!("failed to start {}: {e}", binary.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Waits until it answers a linearizable read.
    pub(super) async fn ready(&mut self) -> Result<(), String> {
        let (deadline, access) = (Instant::now() + SERVER_TIMEOUT, self.access());
        loop {
            if let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().ok().flatten()) {
                return Err(format!("{} exited with {status}: {}", self.peer.name, self.told()));
            }
            let asked = async {
                let mut connection = Connection::open(&access, &access.addresses[0]).await?;
                let request = pb::RangeRequest { key: "ready".into(), ..Default::default() };
                connection.call::<pb::RangeResponse>(Method::Range, &request).await
            };
            match asked.await {
                Ok(_) => return Ok(()),
                Err(e) if Instant::now() > deadline => {
                    return Err(format!("{} is not responding: {e}: {}", self.peer.name, self.told()));
                }
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Sends a signal.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), String> {
        let child = self.child.as_ref().ok_or("the server is not running")?;
        kill_process(Pid::from_child(child), signal).map_err(|e| format!("failed to send a signal: {e}"))
    }

    /// Ends it, and waits for its end.
    pub(super) async fn stop(&mut self) -> Result<(), String> {
        self.signal(Signal::TERM)?;
        let deadline = Instant::now() + SERVER_TIMEOUT;
        while let Some(child) = self.child.as_mut() {
            if child.try_wait().map_err(|e| e.to_string())?.is_some() {
                self.child = None;
            } else if Instant::now() > deadline {
                return Err(format!("timed out waiting for {} to exit", self.peer.name));
            } else {
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Whether the process has not ended yet.
    pub(super) fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// The process.
    pub(super) fn pid(&self) -> Result<u32, String> {
        self.child.as_ref().map(Child::id).ok_or_else(|| "the server is not running".to_owned())
    }

    /// How to get at it.
    pub(super) fn access(&self) -> Arc<Access> {
        Arc::new(Access::plain(vec![self.address()]))
    }

    /// Where it listens.
    pub(super) fn address(&self) -> Address {
        Address::local(self.place.client_port)
    }

    /// Where its calls are noted that have the disk write.
    pub(super) fn trace(&self) -> PathBuf {
        self.place.dir.join("syncs")
    }

    fn log(&self) -> PathBuf {
        self.place.dir.join("log")
    }

    /// The end of its log.
    fn told(&self) -> String {
        last_lines(&self.log(), TOLD_LINES)
    }
}

fn last_lines(path: &Path, count: usize) -> String {
    let text = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
