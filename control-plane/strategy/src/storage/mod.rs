//! The API group `storage.k8s.io`. Upstream: `pkg/apis/storage` and `pkg/registry/storage`.

mod classes;
mod csi;
#[cfg(test)]
mod tests;
mod volume_attachment;

use std::collections::BTreeMap;

use skiff_kube::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment, VolumeAttributesClass,
};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[
    kind::<CSIDriver>(),
    kind::<CSINode>(),
    kind::<CSIStorageCapacity>(),
    kind::<StorageClass>(),
    kind::<VolumeAttachment>(),
    kind::<VolumeAttributesClass>(),
];

/// Maximum total size of the keys and values of a map that is passed to or from a driver.
const MAX_MAP_BYTES: usize = 256 << 10;

fn validate_map_size(map: &Option<BTreeMap<String, String>>, path: &str, errors: &mut ErrorList) {
    if map.iter().flatten().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_MAP_BYTES {
        errors.too_long(path, MAX_MAP_BYTES);
    }
}
