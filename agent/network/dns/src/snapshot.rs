//! The saved copy of the records, which a node answers from when it starts while every server is down.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::custom::Data;
use crate::records::Records;
use crate::resolver::{ConfigMaps, State};

const VERSION: u32 = 1;
pub(crate) const MAX_BYTES: u64 = 128 << 20;

#[derive(Serialize, Deserialize)]
struct Snapshot<R, D> {
    version: u32,
    records: R,
    config_map: D,
    coredns_custom: Option<D>,
}

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

pub(crate) fn encode(state: &State) -> io::Result<Vec<u8>> {
    let (records, ConfigMaps { skiff_dns, coredns_custom }) = (&state.records, &state.config_maps);
    let snapshot =
        Snapshot { version: VERSION, records, config_map: skiff_dns, coredns_custom: Some(coredns_custom) };
    Ok(serde_json::to_vec(&snapshot)?)
}

/// Replaces the file atomically; only its owner can read it. Blocks.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    fs::create_dir_all(dir)?;
    // One name, so that crashes leave one file at most.
    let _ = fs::remove_file(path.with_added_extension("new"));
    let mut file = tempfile::Builder::new().prefix(name).rand_bytes(0).suffix(".new").tempfile_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

/// `None` if there is no file. Blocks.
pub(crate) fn read(path: &Path) -> io::Result<Option<(Records, ConfigMaps)>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => decode(file?).map(Some),
    }
}

pub(crate) fn decode(mut file: impl Read + Seek) -> io::Result<(Records, ConfigMaps)> {
    let Versioned { version } = serde_json::from_reader(BufReader::new((&mut file).take(MAX_BYTES)))?;
    if version != VERSION {
        return Err(io::Error::other(format!("it has the unknown format version {version}")));
    }
    file.rewind()?;
    let mut snapshot: Snapshot<Records, Data> =
        serde_json::from_reader(BufReader::new(file.take(MAX_BYTES)))?;
    snapshot.records.reindex();
    let coredns_custom = snapshot.coredns_custom.unwrap_or_default();
    Ok((snapshot.records, ConfigMaps { skiff_dns: snapshot.config_map, coredns_custom }))
}
