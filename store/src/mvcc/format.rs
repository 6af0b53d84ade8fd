//! The format version of the stored state.

use super::state::FORMAT_ROW;
use crate::engine::{Batch, Cf, Engine};
use crate::error::{Error, Result};

/// Highest version of the stored format that is known. A store of a higher one
/// is refused. A store is of version 2 once auth was on in it.
pub const FORMAT: u32 = 2;
/// Version of a new store.
pub(super) const NEW_FORMAT: u32 = 1;

pub(super) fn check_format(engine: &dyn Engine) -> Result<()> {
    if stored_format(engine)?.is_none() {
        let mut batch = Batch::default();
        batch.put(Cf::Meta, FORMAT_ROW, NEW_FORMAT.to_be_bytes().to_vec());
        engine.write(batch)?;
    }
    Ok(())
}

/// The format the store was written in; `None` in an empty one.
///
/// # Errors
/// Where this version does not know it.
pub fn stored_format(engine: &dyn Engine) -> Result<Option<u32>> {
    match engine.snapshot().get(Cf::Meta, FORMAT_ROW)? {
        Some(bytes) => {
            let format = <[u8; 4]>::try_from(&bytes[..])
                .map(u32::from_be_bytes)
                .map_err(|_| Error::Corruption(format!("row meta/format: {bytes:02x?}")))?;
            if format > FORMAT {
                return Err(Error::Storage(format!(
                    "the store was written in format {format} by a newer skiff; this binary reads up to \
                     format {FORMAT}: start the newer binary, or restore a snapshot"
                )));
            }
            Ok(Some(format))
        }
        None => Ok(None),
    }
}
