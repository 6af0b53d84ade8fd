//! The snapshot envelope: compression, then encryption.
//!
//! The file extensions (`.zip`, `.zst`, then `.enc`) are informational. The format is detected from
//! the content, as the file may have been renamed.

mod key;
mod seal;
#[cfg(test)]
mod tests;
mod unwrap;
mod wrap;

use serde::{Deserialize, Serialize};

pub use key::Key;
pub(crate) use unwrap::{is_plain, unwrap};
pub(crate) use wrap::{Wrapping, wrap};

/// Extension of encrypted files.
const ENCRYPTED: &str = ".enc";

/// How a file is compressed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// Not at all: etcd's tools read the file as it is.
    #[default]
    None,
    /// As in K3s and RKE2: they can restore our files, and we theirs.
    Zip,
    /// Zstandard: smaller than [`Compression::Zip`], in a fraction of its time.
    Zstd,
}

impl Compression {
    fn ending(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Zip => ".zip",
            Self::Zstd => ".zst",
        }
    }

    /// A file name with its extensions.
    pub(crate) fn name(self, base: &str, encrypted: bool) -> String {
        format!("{base}{}{}", self.ending(), if encrypted { ENCRYPTED } else { "" })
    }

    /// A file's base name, and what its extensions indicate.
    pub(crate) fn of_name(name: &str) -> (&str, Self, bool) {
        let plain = name.strip_suffix(ENCRYPTED);
        let encrypted = plain.is_some();
        let plain = plain.unwrap_or(name);
        for compression in [Self::Zip, Self::Zstd] {
            if let Some(base) = plain.strip_suffix(compression.ending()) {
                return (base, compression, encrypted);
            }
        }
        (plain, Self::None, encrypted)
    }
}
