//! Limits on what the EndpointSlices of one Service repeat. Upstream has none.

use skiff_kube::Error;
use skiff_kube::meta::ObjectMeta;

use crate::util::allowance::limit_exceeded;

const MAX_SLICES: usize = 1000;
/// In all slices together.
const MAX_PORTS: usize = 50_000;
const MAX_METADATA_BYTES: usize = 2 << 20;
const MAX_MIRRORED_BYTES: usize = 16 << 20;

fn check(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    match count > limit {
        true => {
            Err(limit_exceeded(format!("its EndpointSlices would be beyond the limit of {limit} {what}")))
        }
        false => Ok(()),
    }
}

pub(super) fn check_ports(ports: usize) -> Result<(), Error> {
    check(ports, MAX_PORTS, "ports in all")
}

pub(super) fn check_mirrored(bytes: usize) -> Result<(), Error> {
    check(bytes, MAX_MIRRORED_BYTES, "bytes of mirrored endpoints in all")
}

pub(super) fn check_slices(slices: usize, metadata: &ObjectMeta) -> Result<(), Error> {
    check(slices, MAX_SLICES, "slices")?;
    let entries = metadata.labels.iter().chain(&metadata.annotations).flatten();
    let bytes: usize = entries.map(|(key, value)| key.len() + value.len()).sum();
    check(slices.saturating_mul(bytes), MAX_METADATA_BYTES, "bytes of labels and annotations in all")
}
