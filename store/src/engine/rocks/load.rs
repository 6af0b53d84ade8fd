//! Rows that come sorted become a table at once: no write buffer has to find a place for each.

use std::fs;
use std::path::PathBuf;

use rocksdb::{IngestExternalFileOptions, SstFileWriter, properties};

use super::options::LEVEL_ZERO_STOP;
use super::{RocksEngine, STALL_PAUSE, error, family};
use crate::engine::{Cf, Engine};
use crate::error::{Error, Result};

/// As [`Engine::load`](crate::engine::Engine::load).
pub(super) fn load<'a>(
    engine: &RocksEngine,
    cf: Cf,
    rows: &mut dyn Iterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<()> {
    let Some(first) = rows.next() else { return Ok(()) };
    let table = Unnamed(engine.dir.join(format!("{}.loading", cf.name())));
    let failed = |e| error("load rows", e);
    let options = engine.options.table(cf)?;
    let mut writer = SstFileWriter::create(&options);
    writer.open(&table.0).map_err(failed)?;
    for (key, value) in std::iter::once(first).chain(rows) {
        writer.put(key, value).map_err(failed)?;
    }
    writer.finish().map_err(failed)?;
    drop(writer);
    wait_for_compaction(engine, cf)?;
    let mut how = IngestExternalFileOptions::default();
    how.set_move_files(true);
    let family = family(&engine.db, cf)?;
    engine.db.ingest_external_file_cf_opts(family, &how, vec![&table.0]).map_err(failed)
}

/// Waits while there are as many tables as writes wait for, too.
fn wait_for_compaction(engine: &RocksEngine, cf: Cf) -> Result<()> {
    let behind = || -> Result<bool> {
        let tables = properties::num_files_at_level(0);
        let tables = engine.db.property_int_value_cf(family(&engine.db, cf)?, tables);
        Ok(tables.map_err(|e| error("load rows", e))?.is_some_and(|tables| tables >= LEVEL_ZERO_STOP as u64))
    };
    let failed_before = engine.background_errors();
    while engine.options.compact && behind()? {
        // Where it has stopped for good, no further failure is counted.
        engine.check_writable()?;
        if engine.background_errors() > failed_before {
            return Err(Error::Storage("load rows: compaction failed".to_owned()));
        }
        std::thread::sleep(STALL_PAUSE);
    }
    Ok(())
}

/// A table that has no place in the database yet; gone when this is.
struct Unnamed(PathBuf);

impl Drop for Unnamed {
    fn drop(&mut self) {
        // It has moved, if all went well.
        let _ = fs::remove_file(&self.0);
    }
}
