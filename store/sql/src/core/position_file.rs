//! The file `position` beside the replica: what this server has served, for its next start.
//!
//! One line of fixed length, overwritten in place, so that it needs no free space and a busy server dirties a single
//! page. It is synced only at the start and the end. One that is stale, damaged or of another version costs no data:
//! the replica is loaded again, and a loss that only this server knew of goes unreported.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};

use super::Core;
use super::failover::Position;

const NAME: &str = "position";
const VERSION: &str = "1";
const LENGTH: usize = 256;
/// The shortest time between two writes.
const INTERVAL: Duration = Duration::from_millis(20);

/// The file's content.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Saved {
    pub(crate) position: Position,
    /// The number of the engine that was flushed at that position; 0 while the server runs.
    pub(crate) engine: u64,
}

impl Saved {
    fn encode(&self) -> String {
        let Position { cluster_id, index, revision, writer, primary, former_primary } = &self.position;
        let (writer, engine) = (writer.as_deref().unwrap_or("-"), self.engine);
        let fields =
            format!("{VERSION} {cluster_id} {index} {revision} {writer} {primary} {former_primary} {engine}");
        format!("{:<1$}\n", format!("{fields} {}", checksum(&fields)), LENGTH - 1)
    }

    fn decode(line: &str) -> Option<Self> {
        let (fields, _) =
            line.trim_end().rsplit_once(' ').filter(|(fields, sum)| checksum(fields) == *sum)?;
        let fields: Vec<_> = fields.split(' ').collect();
        let [VERSION, cluster_id, index, revision, writer, primary, former_primary, engine] = fields[..]
        else {
            return None;
        };
        let position = Position {
            cluster_id: cluster_id.parse().ok()?,
            index: index.parse().ok()?,
            revision: revision.parse().ok()?,
            writer: (writer != "-").then(|| writer.to_owned()),
            primary: primary.parse().ok()?,
            former_primary: former_primary.parse().ok()?,
        };
        Some(Self { position, engine: engine.parse().ok()? })
    }

    /// Reads the file in `dir`.
    pub(crate) fn read(dir: &Path) -> Option<Self> {
        let (path, mut line) = (dir.join(NAME), [0; LENGTH]);
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut line, 0));
        if read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return None;
        }
        let saved = std::str::from_utf8(&line).ok().and_then(Self::decode);
        if saved.is_none() {
            tracing::warn!(file = %path.display(), "ignoring a position that is damaged or of another version");
        }
        saved
    }

    fn write(&self, dir: &Path) -> io::Result<File> {
        let file =
            File::options().write(true).create(true).truncate(false).mode(0o600).open(dir.join(NAME))?;
        file.write_all_at(self.encode().as_bytes(), 0).map(|()| file)
    }
}

fn checksum(fields: &str) -> String {
    let hash = Sha256::digest(fields);
    format!("{:08x}", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]))
}

async fn write(core: &Core, engine: u64, sync: bool) -> io::Result<()> {
    let Some(dir) = core.config.replica_dir.as_deref().map(super::engines::directory) else { return Ok(()) };
    let saved = Saved { position: core.position.borrow().clone(), engine };
    let write = move || saved.write(&dir).and_then(|file| if sync { file.sync_all() } else { Ok(()) });
    tokio::task::spawn_blocking(write).await?
}

/// Writes and syncs the current position.
pub(crate) async fn save(core: &Core, engine: u64) {
    if let Err(error) = write(core, engine, true).await {
        tracing::warn!(%error, "failed to save the replica's position");
    }
}

/// Keeps the file current until the store stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut position = core.position.subscribe();
    position.mark_changed();
    while core.until_stop(position.changed()).await.is_some() {
        if let Err(error) = write(&core, 0, false).await {
            tracing::debug!(%error, "failed to save the replica's position");
        }
        core.sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_of_this_version_is_read() {
        let writer = Some("ab".to_owned());
        let position =
            Position { cluster_id: 7, index: 8, revision: 9, writer, primary: 2, former_primary: 1 };
        let saved = Saved { position, engine: 3 };
        let line = saved.encode();
        assert!(line.len() == LENGTH && line.starts_with("1 7 8 9 ab 2 1 3 "), "{line}");
        assert_eq!(Saved::decode(&line), Some(saved));
        assert_eq!(Saved::decode(&line.replace(" 9 ", " 5 ")), None);
        let newer = "2 7 8 9 ab 2 1 3";
        assert_eq!(Saved::decode(&format!("{newer} {}", checksum(newer))), None);
    }
}
