//! What a node remembers of policies, to decide on static pods when it starts while no server answers.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    version: u32,
    /// Those that have a NetworkPolicy.
    pub(crate) namespaces: BTreeSet<String>,
    /// Whether the node had rules.
    pub(crate) programmed: bool,
}

impl Checkpoint {
    pub(crate) fn new(namespaces: BTreeSet<String>, programmed: bool) -> Checkpoint {
        Checkpoint { version: VERSION, namespaces, programmed }
    }

    /// `None` for a file that is missing, damaged or of another version: pods then wait for a server. Blocks.
    pub(crate) fn read(path: &Path) -> Option<Checkpoint> {
        let read = serde_json::from_slice(&fs::read(path).ok()?).ok();
        let read = read.filter(|read: &Checkpoint| read.version == VERSION);
        if read.is_none() {
            tracing::warn!(path = %path.display(), "ignoring a checkpoint that is damaged or of an unknown version");
        }
        read
    }

    /// Blocks.
    pub(crate) fn write(&self, path: &Path) {
        let replace = || -> io::Result<()> {
            let new = path.with_extension("new");
            let mut file = File::create(&new)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.sync_all()?;
            fs::rename(&new, path)?;
            path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
        };
        if let Err(error) = replace() {
            tracing::warn!(path = %path.display(), %error, "cannot write the checkpoint of NetworkPolicies");
            // An outdated one could admit a pod that is isolated.
            let _ = fs::remove_file(path);
        }
    }
}
