//! The process itself. Its standard input is a socket to the agent that started it.

use std::convert::Infallible;
use std::ffi::CString;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::handover::{ControlSocket, receive_sockets, send_connections};
use super::log::Relay;
use super::{Report, Start, Update, line};
use crate::records::Records;
use crate::resolver::{Lists, Resolver};
use crate::server::Server;
use crate::{PROCESS_NAME, blocking, resolv_conf, sync};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Log lines that wait for the agent; more are dropped.
const MAX_REPORTS: usize = 1024;

/// What a binary that sets [`Config::control_socket`](crate::Config::control_socket) must call when it is invoked as
/// [`PROCESS_NAME`]. It returns when another process has taken over.
pub fn run_process() -> io::Result<()> {
    let link = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    link.peer_addr()
        .map_err(|_| io::Error::other("only skiff server and skiff agent can start this process"))?;
    link.set_nonblocking(true)?;
    // Out of reach of the signals to the agent's terminal and process group.
    rustix::process::setsid()?;
    rustix::thread::set_name(&CString::new(PROCESS_NAME)?)?;
    let (log, reports) = mpsc::channel(MAX_REPORTS);
    tracing::subscriber::set_global_default(Relay(log)).map_err(io::Error::other)?;
    std::panic::set_hook(Box::new(|panic| tracing::error!("cluster DNS: {panic}")));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async { run(link.try_clone()?.try_into()?, reports).await });
    runtime.shutdown_background();
    if let Err(error) = &result {
        (&link).write_all(&line(&Report::Failed(error.to_string()))?)?;
    }
    result
}

async fn run(mut link: UnixStream, reports: mpsc::Receiver<Report>) -> io::Result<()> {
    let sockets = receive_sockets(&link).await?;
    let (reader, writer) = link.split();
    let mut lines = BufReader::new(reader).lines();
    let Start { config, probe } = serde_json::from_str(&lines.next_line().await?.unwrap_or_default())?;
    let path = config.control_socket.clone().ok_or(io::ErrorKind::InvalidInput)?;
    let resolver = Arc::new(Resolver::with_probe(config, probe).map_err(io::Error::other)?);
    resolv_conf::load(&resolver).await;
    apply_next(&resolver, &mut lines).await?;
    let control = ControlSocket::claim(&path).await;
    let control = control.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    let follow = async {
        // The last line of an agent that was killed may be torn.
        while apply_next(&resolver, &mut lines).await.is_ok() {}
        std::future::pending::<Infallible>().await
    };
    let server = Server::new(resolver.clone());
    tokio::select! {
        () = control.serve(&server, &resolver, &sockets) => {}
        Err(error) = server.serve(&sockets) => return Err(error),
        never = follow => match never {},
        never = report(writer, reports) => match never {},
    }
    // An agent that is still connected starts another process now.
    let _ = link.shutdown().await;
    drop(sockets);
    server.drain(async |connections| _ = send_connections(&path, connections).await).await;
    Ok(())
}

async fn apply_next(resolver: &Arc<Resolver>, lines: &mut Lines<BufReader<ReadHalf<'_>>>) -> io::Result<()> {
    let (line, resolver) = (lines.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?, resolver.clone());
    blocking(move || apply(&resolver, line.as_bytes())).await
}

/// Applies a line of updates.
pub(crate) fn apply(resolver: &Resolver, line: &[u8]) -> io::Result<()> {
    let mut entries = Vec::new();
    for update in serde_json::from_slice::<Vec<Update<Records>>>(line)? {
        match update {
            Update::Records(mut records, whole_in) => {
                records.reindex();
                resolver.replace_records(records, Lists::whole_in(whole_in));
            }
            Update::Entry(entry) => entries.push(entry),
            Update::ConfigMaps(config_maps) => sync::configure_all(resolver, config_maps),
        }
    }
    let mut state = resolver.state.write();
    entries.into_iter().for_each(|entry| state.records.put(entry));
    Ok(())
}

async fn report(mut writer: WriteHalf<'_>, mut reports: mpsc::Receiver<Report>) -> Infallible {
    let mut next = Report::Heartbeat;
    while writer.write_all(&line(&next).unwrap_or_default()).await.is_ok() {
        next = timeout(HEARTBEAT_INTERVAL, reports.recv()).await.ok().flatten().unwrap_or(Report::Heartbeat);
    }
    drop(reports);
    std::future::pending().await
}
