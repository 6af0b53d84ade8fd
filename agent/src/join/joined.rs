//! Metadata of the saved certificates.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use skiff_token::{CaBundle, CaHash};

use super::JoinOptions;
use crate::files::{self, Readers};

/// The file, under the join directory. It is written last.
pub(super) const FILE: &str = "joined.json";
const MAX_BYTES: u64 = 64 << 10;

/// What the saved certificates were issued for. A different name, addresses or cluster requires new
/// ones.
#[derive(Serialize, Deserialize, Debug)]
pub(super) struct Joined {
    pub(super) node: String,
    addresses: Vec<String>,
    /// The CA hash in the join token, or of the CAs at that time. The CAs may have been rotated
    /// since, without the configured token changing.
    authorities: String,
}

impl Joined {
    pub(super) fn new(options: &JoinOptions, bundle: &CaBundle) -> Self {
        Joined {
            node: options.node.name.clone(),
            addresses: addresses(options),
            authorities: options.token.ca_hash.unwrap_or(bundle.hash()).to_string(),
        }
    }

    /// The last run's record; `None` also if it is unreadable.
    pub(super) fn read(dir: &Path) -> io::Result<Option<Joined>> {
        let bytes = files::read(&dir.join(FILE), MAX_BYTES)?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// True if it was this node.
    pub(super) fn is_of(&self, options: &JoinOptions) -> bool {
        self.node == options.node.name && self.addresses == addresses(options)
    }

    /// True if it joined with a token with this hash.
    pub(super) fn is_by(&self, hash: CaHash) -> bool {
        self.authorities == hash.to_string()
    }

    pub(super) fn keep(&self, dir: &Path) -> io::Result<()> {
        files::write(&dir.join(FILE), &serde_json::to_vec_pretty(self)?, Readers::All)
    }
}

fn addresses(options: &JoinOptions) -> Vec<String> {
    options.node.addresses.iter().map(ToString::to_string).collect()
}
