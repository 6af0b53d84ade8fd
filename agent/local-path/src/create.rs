//! Creates the directory of a volume. Upstream: the script `setup`.

use std::path::Path;

use crate::api::{self, Response};
use crate::directory::{self, Directory};
use crate::error::Error;
use crate::records::{Record, State, VERSION};
use crate::{Volumes, keep};

/// Any user of a pod can write to a volume, and no other user of the node can reach it through the base.
const VOLUME_MODE: u32 = 0o777;
const BASE_MODE: u32 = 0o700;
const PARENT_MODE: u32 = 0o755;

impl Volumes {
    pub(crate) fn create(&self, volume: &str, base: &Path, below: &Path) -> Result<Response, Error> {
        let recorded = self.records.get(volume)?.map(Record::relocated).transpose()?;
        if let Some(record) = recorded.filter(|record| record.state != State::Creating) {
            if record.state == State::Deleting {
                return Err(Error::Busy);
            }
            if Directory::open(&record.real_path)?.is_some() {
                return Ok(created(record));
            }
        }
        // What an interrupted attempt has left is empty, or else not ours.
        self.abort(volume)?;
        match self.create_new(volume, base, below) {
            Ok(record) => Ok(created(record)),
            Err(error) => self.abort(volume).map(|()| Response::Refused(error.to_string())),
        }
    }

    fn create_new(&self, volume: &str, base: &Path, below: &Path) -> Result<Record, Error> {
        let (base, below) = (api::clean_base(base)?, api::clean_directory(below)?);
        let real_base = directory::resolve(&base)?;
        let (path, real_path) = (base.join(&below), real_base.join(&below));
        if let Some(volume) = keep::reserved_for(&below) {
            return Err(Error::Overlaps { path, volume: volume.to_owned() });
        }
        // Before the lock, since a network filesystem may hang.
        Directory::open(&real_path)?;

        let _layout = self.layout.lock();
        let records = self.records.prepare()?;
        if records.starts_with(&real_path) || real_path.starts_with(&records) {
            return Err(Error::OverlapsRecords(path));
        }
        let existed = Directory::open(&real_path)?.is_some();
        let mut others = self.records.others(volume)?;
        for (_, other) in &mut others {
            if let Some(moved) = other.rebased(&base, &real_base) {
                *other = moved;
            }
        }
        for (name, other) in &others {
            let (is_inside, contains) =
                (real_path.starts_with(&other.real_path), other.real_path.starts_with(&real_path));
            if !is_inside && !contains {
                continue;
            }
            if other.state != State::Deleting && !other.real_path.exists() {
                // The directory of a retained volume was deleted by hand: its record must not claim the new one.
                self.records.remove(name)?;
            } else if other.state == State::Deleting || other.real_path != real_path {
                return Err(Error::Overlaps { path, volume: name.clone() });
            }
        }
        let is_ours = |parent: &Path| {
            !parent.exists()
                || others.iter().any(|(_, other)| other.parents.iter().any(|known| known == parent))
        };
        let parents = real_path.ancestors().skip(1).take_while(|parent| *parent != real_base);
        let parents = parents.filter(|parent| is_ours(parent)).map(Path::to_owned).collect();
        let state = if existed { State::Existed } else { State::Creating };
        let mut record =
            Record { version: VERSION, state, path, real_path, parents, base: Some(base), kept: None };
        self.records.put(volume, &record)?;
        if !existed {
            create_directory(&real_base, &record.real_path)?;
            record.state = State::Created;
            self.records.put(volume, &record)?;
            tracing::info!(volume, path = %record.path.display(), "created the directory of a local-path volume");
        }
        Ok(record)
    }

    /// Forgets a volume, and removes what was created for it as far as that is empty.
    pub(crate) fn abort(&self, volume: &str) -> Result<(), Error> {
        let Some(record) = self.records.get(volume)? else { return self.records.remove(volume) };
        if record.kept.is_some() {
            return Ok(());
        }
        let record = record.relocated()?;
        let _layout = self.layout.lock();
        if record.state != State::Existed && self.other_user(volume, &record)?.is_none() {
            directory::remove_if_empty(&record.real_path)?;
        }
        self.forget(volume, &record)
    }
}

fn created(record: Record) -> Response {
    Response::Created { path: record.path, existed: record.state == State::Existed }
}

/// Creates `path`, which must not exist, with its missing parents.
fn create_directory(base: &Path, path: &Path) -> Result<(), Error> {
    let mut directory = Directory::root()?;
    for name in path.iter().skip(1) {
        let next = directory.path.join(name);
        directory = match directory.child(name)? {
            _ if next == path => directory.create(name, VOLUME_MODE)?,
            Some(child) => child,
            None => directory.create(name, if next == base { BASE_MODE } else { PARENT_MODE })?,
        };
    }
    Ok(())
}
