//! The metadata sidecar of a file: JSON with its own checksum, so that its corruption is never
//! mistaken for the snapshot's.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::sums::hex;
use crate::{Entry, Info, Origin};

/// The sidecar directory, under the snapshot directory, as in K3s.
pub(crate) const FOLDER: &str = ".metadata";

#[derive(Serialize, Deserialize)]
struct Sidecar {
    /// SHA-256 of the text of `info`.
    sum: String,
    info: Box<RawValue>,
}

/// Encodes it. Earlier releases ignore the origin.
pub(crate) fn encode(info: &Info, origin: Option<&Origin>) -> Vec<u8> {
    let entry = Entry { origin: origin.cloned(), ..info.clone().into() };
    let encode = || {
        let info = serde_json::value::to_raw_value(&entry)?;
        serde_json::to_vec(&Sidecar { sum: hex(&Sha256::digest(info.get())), info })
    };
    // Only strings and numbers: cannot fail.
    encode().unwrap_or_default()
}

/// `None` if it is corrupt or K3s's: the snapshot itself may be intact.
pub(crate) fn decode(text: &[u8]) -> Option<Entry> {
    let sidecar: Sidecar = serde_json::from_slice(text).ok()?;
    let whole = hex(&Sha256::digest(sidecar.info.get())) == sidecar.sum;
    whole.then(|| serde_json::from_str(sidecar.info.get()).ok()).flatten()
}
