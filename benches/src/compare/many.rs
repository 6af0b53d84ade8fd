//! Rows about a store that holds many keys.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use skiff_store::pb::etcdserverpb as pb;

use super::Program;
use super::rows::*;
use super::server::Server;
use super::visit::{Figures, Visit};
use crate::client::{Connection, Failure, Method};
use crate::gauge::{self, mebibytes};
use crate::load::{Plan, Workload, fill, run};

const PREFIX: &str = "many/";
/// How long a snapshot may take to be restored.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);
/// Saving and restoring: in etcd's form, and in a peer's own.
static SNAPSHOTS: [[&Row; 2]; 2] = [[&SAVE, &RESTORE], [&SAVE_NATIVE, &RESTORE_NATIVE]];

impl Visit<'_> {
    /// Measures them all on one server.
    ///
    /// # Errors
    /// A sentence, where it does not start.
    pub(super) async fn many(&mut self) -> Result<(), String> {
        let rows =
            || [&HELD, &PAGE_500, &PAGE_10000, &RESTART].into_iter().chain(SNAPSHOTS.into_iter().flatten());
        if !rows().any(|row| self.options.wants(row)) {
            return Ok(());
        }
        let mut cluster = self.start("many", 1).await?;
        self.tell(&format!("writing {} keys", self.options.keys));
        let (keys, duration) = (self.options.keys, self.options.duration);
        let plan =
            Plan { workload: Workload::List, keys, duration, prefix: PREFIX.to_owned(), ..Plan::default() };
        if let Err(e) = fill(&cluster.access(), &plan).await {
            rows().for_each(|row| self.note(row, Err(format!("failed to write the keys: {e}"))));
            return Ok(());
        }
        let Some(server) = cluster.servers.first_mut() else { return Ok(()) };
        self.note(&HELD, held(server));
        for (row, limit) in [(&PAGE_500, 500), (&PAGE_10000, 10_000)] {
            if self.begin(row) {
                let run = run(&server.access(), &Plan { limit, ..plan.clone() }).await;
                self.note(row, run.map(|run| vec![(TIME, run.total.latency_us.p50 / 1e3)]));
            }
        }
        if self.begin(&RESTART) {
            let figures = restart(server).await;
            self.note(&RESTART, figures);
        }
        if SNAPSHOTS.into_iter().flatten().any(|row| self.options.wants(row)) {
            self.snapshots(server).await;
        }
        Ok(())
    }

    async fn snapshots(&mut self, server: &mut Server) {
        if !self.peer.is_member() {
            let why = Err("not applicable: an SQL database has its own backups".to_owned());
            return SNAPSHOTS.into_iter().flatten().for_each(|row| self.note(row, why.clone()));
        }
        self.tell("snapshots");
        let usual = self.save_and_restore(server, "usual").await;
        let native = match self.peer.program {
            Program::Skiff => {
                server.arguments.push("--snapshot-format=native".to_owned());
                match start(server).await {
                    Ok(_) => self.save_and_restore(server, "native").await,
                    failed => [failed.clone(), failed],
                }
            }
            // etcd's form is its own.
            _ => usual.clone(),
        };
        for (row, figures) in SNAPSHOTS.into_iter().flatten().zip(usual.into_iter().chain(native)) {
            self.note(row, figures);
        }
    }

    /// Stops the server in between, as whoever restores does.
    async fn save_and_restore(&self, server: &mut Server, name: &str) -> [Figures; 2] {
        let snapshot = self.dir.join(name);
        let saved = save(server, &snapshot).await;
        match server.stop().await {
            Ok(()) => [saved, self.restore(&snapshot).await],
            Err(why) => [saved, Err(why)],
        }
    }

    async fn restore(&self, snapshot: &Path) -> Figures {
        let command = self.peer.restore(snapshot, &snapshot.with_extension("restored"))?;
        let mut command = tokio::process::Command::from(command);
        let begun = Instant::now();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await;
        let output = output
            .map_err(|_| "timed out waiting for the tool to exit")?
            .map_err(|e| format!("failed to run: {e}"))?;
        match output.status.success() {
            true => Ok(vec![(TIME, millis(begun))]),
            false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        }
    }
}

fn held(server: &Server) -> Figures {
    Ok(vec![(MEMORY, mebibytes(gauge::memory(server.pid()?)?.0))])
}

async fn restart(server: &mut Server) -> Figures {
    server.stop().await?;
    start(server).await
}

/// From the start of the process to its first linearizable answer.
async fn start(server: &mut Server) -> Figures {
    let begun = Instant::now();
    server.start()?;
    server.ready().await?;
    Ok(vec![(TIME, millis(begun))])
}

async fn save(server: &Server, path: &Path) -> Figures {
    let begun = Instant::now();
    let access = server.access();
    let told = |e: Failure| format!("failed to save a snapshot: {e}");
    let at = |e: std::io::Error| format!("{}: {e}", path.display());
    let mut connection = Connection::open(&access, &access.addresses[0]).await.map_err(told)?;
    let stream = connection.stream(Method::Snapshot, &pb::SnapshotRequest {}).await;
    let mut stream = stream.map_err(told)?;
    // Nothing else runs here that it could block; tokio's files would hand each piece to another thread.
    let mut file = File::create(path).map_err(at)?;
    while let Some(piece) = stream.next::<pb::SnapshotResponse>().await.map_err(told)? {
        file.write_all(&piece.blob).map_err(at)?;
    }
    file.sync_all().map_err(at)?;
    Ok(vec![(TIME, millis(begun))])
}

fn millis(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1e3
}
