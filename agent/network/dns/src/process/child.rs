//! The agent's end of the process: starts it, sends it each change, and logs what it reports.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::Command;
use tokio::sync::broadcast::Receiver;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::handover::send_sockets;
use super::{Report, Start, Update, line};
use crate::resolver::{Change, Resolver};
use crate::sockets::Sockets;
use crate::{PROCESS_NAME, blocking};

/// A process that reports nothing for this long is killed.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns once a new process serves the sockets. The task ends with the reason why it no longer does; aborting it
/// leaves the process running.
pub(crate) async fn start(resolver: &Arc<Resolver>, sockets: &[Sockets]) -> io::Result<JoinSet<io::Error>> {
    let mut config = resolver.config.clone();
    config.resolv_conf = std::path::absolute(&config.resolv_conf)?;
    let start = line(&Start { config, probe: resolver.probe_id })?;
    let (link, theirs) = UnixStream::pair()?;
    send_sockets(&link, sockets).await?;
    // This very binary, also when an upgrade has replaced its file. The environment may hold the token.
    let mut child = Command::new("/proc/self/exe")
        .arg0(PROCESS_NAME)
        .env_clear()
        .envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)))
        .current_dir("/")
        .stdin(OwnedFd::from(theirs.into_std()?))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let ((reader, writer), resolver) = (link.into_split(), resolver.clone());
    let ((serving, is_serving), mut task) = (oneshot::channel(), JoinSet::new());
    task.spawn(async move {
        let Err(error) = tokio::select! {
            biased;
            ended = relay(BufReader::new(reader).lines(), serving) => ended,
            ended = feed(writer, &start, &resolver) => ended,
        };
        if error.kind() == io::ErrorKind::TimedOut {
            let _ = child.start_kill();
        }
        tokio::spawn(async move { child.wait().await });
        error
    });
    match is_serving.await {
        Ok(()) => Ok(task),
        Err(_) => Err(ended(&mut task).await),
    }
}

/// Waits for the reason why a task has stopped serving; forever if there is no task.
pub(crate) async fn ended(task: &mut JoinSet<io::Error>) -> io::Error {
    match task.join_next().await {
        Some(joined) => joined.unwrap_or_else(io::Error::other),
        None => std::future::pending().await,
    }
}

async fn relay(
    mut lines: Lines<BufReader<OwnedReadHalf>>,
    serving: oneshot::Sender<()>,
) -> io::Result<Infallible> {
    let mut serving = Some(serving);
    loop {
        // In two halves: an agent that was itself suspended has yet to see what has arrived.
        let line = match timeout(LIVENESS_TIMEOUT / 2, lines.next_line()).await {
            Ok(line) => line?,
            Err(_) => timeout(LIVENESS_TIMEOUT / 2, lines.next_line()).await??,
        };
        match serde_json::from_str(&line.ok_or_else(|| io::Error::other("the process has exited"))?)? {
            Report::Heartbeat => _ = serving.take().map(|serving| serving.send(())),
            Report::Info(message) => tracing::info!("{message}"),
            Report::Warning(message) => tracing::warn!("{message}"),
            Report::Failed(cause) => return Err(io::Error::other(cause)),
        }
    }
}

async fn feed(mut writer: OwnedWriteHalf, start: &[u8], resolver: &Arc<Resolver>) -> io::Result<Infallible> {
    writer.write_all(start).await?;
    let (mut receiver, mut changes) = (resolver.changes.subscribe(), BTreeSet::from([Change::All]));
    loop {
        let line = {
            let (_encoding, resolver) = (resolver.encoding.lock().await, resolver.clone());
            blocking(move || encode(&resolver, changes)).await?
        };
        writer.write_all(&line).await?;
        drop(line);
        changes = next_changes(&mut receiver).await;
    }
}

/// All changes that wait, and at least one. A receiver that has fallen behind gets [`Change::All`].
pub(crate) async fn next_changes(receiver: &mut Receiver<Change>) -> BTreeSet<Change> {
    let mut changes = BTreeSet::from([receiver.recv().await.unwrap_or(Change::All)]);
    changes.extend((0..receiver.len()).map(|_| receiver.try_recv().unwrap_or(Change::All)));
    if changes.contains(&Change::All) { [Change::All].into() } else { changes }
}

/// The line with the present state of what has changed.
pub(crate) fn encode(resolver: &Resolver, changes: BTreeSet<Change>) -> io::Result<Vec<u8>> {
    let (state, mut updates) = (resolver.state.read(), Vec::new());
    let config_maps = || Update::ConfigMaps(state.config_maps.clone());
    for change in changes {
        match change {
            Change::All => {
                updates.extend([config_maps(), Update::Records(&state.records, state.lists.until_whole())])
            }
            Change::ConfigMaps => updates.push(config_maps()),
            Change::Entry(key) => updates.push(Update::Entry(state.records.get(key))),
        }
    }
    line(&updates)
}
